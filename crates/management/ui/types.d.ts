// Types of the UI's building blocks, and of the API's responses as far as the UI reads them. Only the
// type checker uses this file. The crate `management-api` documents each field.

/** What can be placed in an element. `false` and missing values are left out. */
export type Content = Node | string | number | false | null | undefined | Content[];

/** A piece of a page that reads its data again when the page is refreshed. */
export interface LivePart {
  node: HTMLElement;
  refresh(): Promise<unknown>;
}
export type Part = LivePart | HTMLElement | string;

export interface Page {
  title: string;
  parts: Part[];
  /** Shown above the title: where the object is. */
  trail?: Content[];
  /** Buttons beside the title. */
  actions?: Content[];
  /** The entry of the main navigation that the page belongs to. */
  section?: string;
}

export interface Column<Row> {
  title: Content;
  /** The dotted path of the cell's value in the row, or empty. */
  field: string;
  show?: (value: any, row: Row) => Content;
  /** Other fields that `show` reads. */
  needs?: string[];
  isNumber?: boolean;
  isCheckbox?: boolean;
  /** Hidden until the user chooses it. */
  isOptional?: boolean;
  isUnsorted?: boolean;
  /** Sorted with the greatest values first, as numbers are. */
  isDescending?: boolean;
}

/** An editor for a form field whose value is not a single input. */
export interface Control {
  node: HTMLElement;
  read(): unknown;
  /** Called when any field of the form has changed. */
  update(form: HTMLFormElement): void;
}
export type Field = [name: string, label: string, options?: Record<string, unknown>];

export interface BulkAction {
  caption: string;
  /** What the rows are, in the singular. */
  noun: string;
  /** What cannot be undone, if anything. */
  warning?: string;
  /** Reads how many messages the action would delete; `undefined` if that is unknown. */
  messagesOf?(row: Named): Promise<number | undefined>;
  /** A row to which no action applies cannot be selected. */
  appliesTo?(row: Named): boolean;
  run(row: Named): Promise<unknown>;
}

export type Access = 'configure' | 'write' | 'read';
export type Table = Record<string, unknown>;
export type Tone = 'neutral' | 'accent' | 'good' | 'warning' | 'bad';

export interface Named {
  name: string;
  vhost: string;
}
export interface Parameter extends Named {
  origin?: string;
  value: Table;
}
/** Shovels or upstreams, as their forms need them. */
export interface LinkKind {
  component: string;
  noun: string;
  /** The keys that have a field of their own. */
  fields: Field[];
  nextStep?: string;
}
export interface Shovel extends Named {
  node: string;
  type: string;
  state: string;
  reason?: string;
  paused?: boolean;
  blocked_status?: string;
  src_queue?: string;
  src_exchange?: string;
  src_exchange_key?: string;
  dest_queue?: string;
  dest_exchange?: string;
  dest_exchange_key?: string;
}
export interface FederationLink {
  id: string;
  node: string;
  vhost: string;
  type: string;
  upstream: string;
  uri: string;
  status: string;
  error?: string;
  queue?: string;
  upstream_queue?: string;
  exchange?: string;
  upstream_exchange?: string;
}
export interface Paged<Row> {
  items: Row[];
  filtered_count: number;
}
export interface Rate {
  rate: number;
  /** Newest first. */
  samples?: { sample: number; timestamp: number }[];
}
export type MessageStats = Record<`${string}_details`, Rate | undefined>;

export interface QueueWhy {
  verdict: string;
  text: string;
  next?: string;
  message_balance?: { entered: number; present: number; removed: Record<string, number> };
  counted_since_ms?: number;
  wait_times?: { messages: number; total_ms: number; buckets: { up_to_ms?: number; messages: number }[] };
  publishers?: { user: string; client: string; messages: number; last_at_ms: number }[];
  publishers_since_ms?: number;
  earlier_declarations?: { user: string; client: string; declarations: number; last_at_ms: number }[];
  removal_reasons?: Record<string, { text: string; unrequested: boolean }>;
}

export interface Problem {
  kind: string;
  severity: string;
  object: { type: string; name: string; vhost?: string };
  summary: string;
  cause: string;
  next: string;
  command?: string;
  since: string;
  duration_ms: number;
}
export interface Problems {
  total: number;
  items: Problem[];
  unreported_nodes: string[];
}

export interface Usage {
  used_bytes: number;
  limit_bytes: number | null;
  reached: boolean;
}
export interface VhostUsage {
  memory: Usage;
  disk: Usage;
}

export interface Overview {
  node?: string;
  cluster_name: string;
  product_name: string;
  product_version: string;
  rabbitmq_version: string;
  object_totals: Record<string, number>;
  queue_totals: { messages_ready?: number; messages_unacknowledged?: number };
  listeners?: Table[];
}

export interface BrokerNode {
  name: string;
  running: boolean;
  being_drained?: boolean;
  sluicemq_version?: string;
  sluicemq_commit?: string;
  uptime?: number;
  mem_used?: number;
  mem_limit?: number;
  mem_alarm?: boolean;
  disk_free?: number;
  disk_free_limit?: number;
  disk_reserve?: number;
  disk_free_alarm?: boolean;
  fd_used?: number;
  fd_total?: number;
  partitions?: string[];
  config_files?: string[];
  usage?: { memory: Usage; store: Usage; temp: Usage; vhosts: Record<string, VhostUsage> };
}
export interface GroupMember {
  node: string;
  running: boolean;
  leader: boolean;
  lag?: number;
}
export interface Group {
  group: number;
  leader: string | null;
  has_majority: boolean;
  members: GroupMember[];
}
export interface MemoryPart {
  name: string;
  description: string;
  bytes: number;
  limit_bytes?: number;
  children: MemoryPart[];
}

export interface Hold {
  stage: string;
  held_ms: number;
  held_by: { queue: string; vhost: string; cause: string; held_ms: number }[];
  parked_messages: number;
  levers: string[];
}
export interface Flow {
  overfull: boolean;
  capacity_messages?: number;
  flow_resume_messages?: number;
  capacity_bytes?: number;
  flow_resume_capacity_bytes?: number;
  held_channels: { name: string; hold?: Hold }[];
  held_channels_total: number;
}

export interface Consumer {
  consumer_tag: string;
  queue: Named;
  channel_details: { name: string; connection_name: string };
  client_name: string;
  ack_required: boolean;
  exclusive: boolean;
  activity_status: string;
  prefetch_count: number;
  messages_unacknowledged?: number;
}

export interface Channel extends Named {
  state: string;
  user: string;
  node: string;
  confirm: boolean;
  transactional: boolean;
  connection_details: { name: string };
  prefetch_count: number;
  consumer_count: number;
  messages_unacknowledged: number;
  messages_unconfirmed: number;
  messages_uncommitted: number;
  acks_uncommitted: number;
  hold?: Hold;
  consumer_details?: Consumer[];
}

export interface Declared extends Named {
  type: string;
  durable: boolean;
  auto_delete: boolean;
  arguments?: Table;
  policy?: string | null;
}
export interface Conversion {
  phase?: string;
  failure?: string;
  messages?: number;
  copied?: number;
}
export interface ConversionReport extends ChangePreview {
  queues: { name: string; differences: { key: string; text: string }[] }[];
}
export interface Exchange extends Declared {
  internal: boolean;
}
export interface Queue extends Declared {
  /** What the user may do with it. The queue's page adds this. */
  access: Access[];
  state: string;
  paused_until_ms?: number;
  node: string;
  exclusive: boolean;
  operator_policy?: string | null;
  effective_policy_definition?: Table;
  earlier_arguments?: Table[];
  /** The phase of its conversion to a quorum queue. */
  conversion?: string;
  messages?: number;
  messages_ready?: number;
  messages_unacknowledged?: number;
  messages_delayed?: number;
  messages_dlx?: number;
  dead_letters_held?: { why: string };
  next_delayed_at?: number;
  message_bytes?: number;
  memory?: number;
  consumers?: number;
  at_prefetch?: boolean;
  at_prefetch_ms?: number;
  deduplication?: { keys: number; dropped: number; replaced: number };
  groups?: { count: number; blocked: number };
  throttled_ms?: number;
  unknown_arguments?: string[];
  oldest_message_age_ms?: number;
  message_stats?: MessageStats;
  flow?: Flow;
  /** The kinds of its current problems. */
  problems?: string[];
  consumer_details?: Consumer[];
  owner_pid_details?: { name: string };
  first_offset?: number;
  next_offset?: number;
  first_timestamp?: number;
  last_timestamp?: number;
  segments?: number;
}
export interface NamedOffset {
  name: string;
  next_offset: number;
  lag: number;
}
export interface Setting {
  key: string;
  value: unknown;
  origin: string;
}

export interface Message {
  exchange: string;
  routing_key: string;
  properties: Table | [];
  payload: string;
  payload_encoding: string;
  payload_bytes: number;
}
export interface Death {
  reason: string;
  queue: string;
  count: number;
  time?: number;
  consumer_tag?: string;
  application_reason?: string;
  attempts: { time?: number; end: string; held_ms: number }[];
}
export interface QueuedMessage {
  entry: number;
  state: string;
  /** Set for a message of a stream. */
  arrived?: string;
  bytes: number;
  delivery_count: number;
  acquired_count: number;
  last_requeue?: string;
  failure_reason?: string;
  next_attempt?: number;
  expires_at?: number;
  delayed_until?: number;
  unacked_since?: number;
  consumer_tag?: string;
  channel_details?: { name: string };
  node?: string;
  message?: Message;
  death?: Death;
}
export interface FoundMessage {
  object: string;
  name: string;
  state: string;
  text: string;
  details: QueuedMessage;
}
export interface FoundRemoval {
  object: string;
  name: string;
  certain: boolean;
  time: number;
  correlation_id: string | null;
  routing_key: string | null;
  destinations: string[];
}
export interface SearchGap {
  text: string;
  count: number;
  names: string[];
}
export interface SearchReport {
  messages: FoundMessage[];
  removals: FoundRemoval[];
  removals_since?: number;
  not_covered: SearchGap[];
  messages_examined: number;
  queues_done: number;
  queues_total: number;
  cursor?: string;
}
export interface DeathGroup {
  reason: string;
  queue: string;
  application_reason?: string;
  count: number;
}
export interface MessageFilter {
  reason?: string;
  died_in?: string;
  application_reason?: string;
  /** Empty for dead letters without one. */
  exact_application_reason?: string;
  state?: string;
  headers?: Table;
  older_than_ms?: number;
  newer_than_ms?: number;
  message_id?: string;
  priority?: number;
  type?: string;
  routing_key?: string;
}
/** The messages that a list shows and an action takes, in the terms of the API's requests. */
export interface MessageSelection {
  filter: MessageFilter;
  after?: number;
  until?: number;
  entries?: number[];
}
export interface DiscardReport {
  examined: number;
  matched: number;
  discarded: number;
  last_entry?: number;
  newest_entry?: number;
  more: boolean;
}
export interface MoveRequest extends MessageSelection {
  to?: Record<string, string | undefined>;
  cursor?: string;
  tally?: string;
  limit?: number;
  rate?: number;
  dry_run?: boolean;
}
export interface MoveReport extends ChangePreview {
  tally?: string;
  examined: number;
  matched: number;
  moved: number;
  refused: number;
  last_entry?: number;
  cursor?: string;
  newest_entry?: number;
  more: boolean;
  reasons?: string[];
  samples: { to_exchange: string; to_routing_key: string }[];
}

export interface DiskPin {
  entry: number;
  state: string;
  dead_bytes: number;
  channel?: string;
  consumer_tag?: string;
}
export interface QueueDisk {
  vhost: string;
  queue: string;
  delayed_exchange: boolean;
  segments: number;
  live_bytes: number;
  dead_bytes: number;
  journal_bytes: number;
  paged_bytes: number;
  forecast?: { incoming_bytes_per_s: number; growth_bytes_per_s: number; worst_case_s?: number; worst_case_bytes?: number };
  pinned_by: DiskPin[];
}
export interface NodeDisk {
  queue_count: number;
  journal_bytes: number;
  segment_bytes: number;
  paged_bytes: number;
  checkpoint_bytes: number;
  free_bytes: number;
  free_limit_bytes: number;
  reserve_bytes: number;
  publishers_held: boolean;
  forecast?: { growth_bytes_per_s: number; full_in_s?: number };
  queues: QueueDisk[];
}

export interface User {
  name: string;
  tags: string[];
  password_hash: string;
  hashing_algorithm: string;
  limits: Table;
}
export interface Permission {
  user: string;
  vhost: string;
  exchange?: string;
  configure?: string;
  write: string;
  read: string;
}
export interface Vhost {
  name: string;
  description: string;
  tags: string[];
  default_queue_type: string;
  has_default_queue_type: boolean;
  protected_from_deletion: boolean;
  tracing: boolean;
  usage: VhostUsage;
}

export interface Policy extends Named {
  pattern: string;
  'apply-to': string;
  priority: number;
  definition: Table;
  origin?: string;
  additive?: boolean;
  until_ms?: number;
}
export interface AdditivePolicy {
  name: string;
  overrides?: string;
  until_ms?: number;
  yaml: string;
}
export interface Hint {
  name: string;
  description: string;
  type: string;
  minimum?: number;
  maximum?: number;
  choices?: string[];
  unit?: 'bytes' | 'milliseconds';
  applies_to: string[];
  operator_policy: boolean;
  has_effect: boolean;
}
export interface Difference {
  field: string;
  from: unknown;
  to: unknown;
}
export interface PolicyChange {
  name: string;
  policy: Omit<Difference, 'field'>;
  operator_policy: Omit<Difference, 'field'>;
  values: Difference[];
}
export interface Consequence {
  text: string;
  is_loss: boolean;
  is_warning: boolean;
}
export interface ChangePreview {
  consequences?: Consequence[];
  consequence_count?: number;
  /** Present if the change would lose messages. */
  consent?: string;
}
export interface PolicyPlan extends ChangePreview {
  queue_count: number;
  queues: PolicyChange[];
  exchange_count: number;
  exchanges: PolicyChange[];
  overridden_count: number;
  overridden: Table[];
}
export interface AwaitedConsent {
  id: string;
  losses: string[];
  loss_count: number;
}
export interface ReloadStatus {
  policies: { files: string[]; faults: string[] };
  awaiting_consent?: AwaitedConsent[];
}
export interface ImportReport extends ChangePreview {
  created: Table[];
  changed: Table[];
  unchanged: number;
  skipped: Table[];
  warnings: Table[];
  errors?: Table[];
  differences?: Table[];
}

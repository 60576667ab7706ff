// The page of one queue, with a tab for each aspect.

/** @import { Access, AdditivePolicy, Column, Content, Page, Paged, Part, Queue, QueueWhy, Setting } from '../types.js' */
import { get, path, remove } from '../api.js';
import { bindForm, bindingsList, mayBindTo } from '../bindings.js';
import { queueBadges } from '../components/badges.js';
import { balanceTable } from '../components/balance.js';
import { QUEUE_CONSUMER_COLUMNS } from '../components/consumer-columns.js';
import { conversionProgress, convertButton, readConversion } from '../components/conversion.js';
import { queueDiskReport } from '../components/disk-report.js';
import { historyQuery, queueCharts } from '../components/history.js';
import { card, counted, loaded, meter, note, onDemand, sentence, shared, tabs, tiles } from '../components/layout.js';
import { HEADER_FIELD, messageBrowser } from '../components/message-browser.js';
import { problemsOf } from '../components/problems.js';
import { argumentsButton, earlierArguments, overrideButton, overrideTable, readEarlierArguments } from '../components/queue-changes.js';
import { deliveryButtons, pauseEnd } from '../components/queue-controls.js';
import { replicas } from '../components/replicas.js';
import { element, link, show } from '../elements.js';
import { bytes, count, duration, rate, time, withNames } from '../figures.js';
import { getForm, publishForm } from '../messages.js';
import { action, facts, live, state } from '../parts.js';
import { accessReader } from '../permissions.js';
import { may } from '../session.js';
import { number, table } from '../table.js';
import { deadLetterParts, deadLetterTarget } from './dead-letters.js';
import { declareQueueButton, queuePath, readCount } from './queues.js';
import { namedOffsets, streamBrowser, streamFigures } from './stream.js';

/** @typedef {(queue: Queue, current: () => Promise<Queue>) => Part[]} Tab */

/** The verdicts of the diagnosis under which messages flow. */
const HEALTHY = ['idle', 'unused', 'keeping_up', 'retrying', 'consumers_have_room', 'stream'];

/** @param {Queue} queue */
const isStream = (queue) => queue.type === 'stream';

/**
 * A queue's problems are shown above, with their causes and next steps. The diagnosis would mostly
 * repeat them, so it then opens on request.
 * @param {[QueueWhy, Queue]} responses
 */
function diagnosis([{ verdict, text, next }, { problems = [] }]) {
  const box = element('div', { class: HEALTHY.includes(verdict) && !next ? 'why' : 'why held' },
    element('strong', {}, sentence(text)), next && element('p', {}, `Next step: ${next}`));
  return problems.length > 0 ? element('details', {}, element('summary', { class: 'quiet' }, 'What limits this queue now'), box) : box;
}

/** @param {Queue} queue */
function figures(queue) {
  const { flow, messages = 0, message_bytes: size = 0, messages_delayed: delayed = 0, next_delayed_at: due } = queue;
  const perSecond = (/** @type {string} */ key) => rate(queue.message_stats?.[`${key}_details`]?.rate ?? 0);
  return tiles([
    ['Ready', count(queue.messages_ready), queue.oldest_message_age_ms ? `oldest ${duration(queue.oldest_message_age_ms)}` : false],
    ['Unacked', count(queue.messages_unacknowledged)],
    queue.dead_letters_held !== undefined && ['Dead letters', count(queue.messages_dlx), 'held'],
    delayed > 0 && ['Delayed', count(delayed), due !== undefined && `next at ${new Date(due).toLocaleTimeString()}`],
    flow?.capacity_messages !== undefined && ['Capacity', `${count((100 * messages) / flow.capacity_messages)} %`,
      [meter('Capacity in use', messages, flow.capacity_messages), `${count(messages)} of ${count(flow.capacity_messages)}`]],
    ['Size', bytes(queue.message_bytes), flow?.capacity_bytes !== undefined
      && [meter('Capacity in bytes in use', size, flow.capacity_bytes), `of ${bytes(flow.capacity_bytes)}`]],
    ['Consumers', count(queue.consumers), queue.at_prefetch && 'all at their prefetch'],
    queue.groups !== undefined && ['Groups', count(queue.groups.count), `${count(queue.groups.blocked)} blocked`],
    queue.deduplication !== undefined && ['Known keys', count(queue.deduplication.keys),
      `${count(queue.deduplication.dropped)} dropped, ${count(queue.deduplication.replaced)} replaced`],
    queue.throttled_ms !== undefined && ['Throttled', duration(queue.throttled_ms), 'in total'],
    ['In', perSecond('publish')],
    ['Out', perSecond('deliver_get'), `${perSecond('ack')} acked`],
  ]);
}

/** @param {Queue} queue */
function blockedPublishers({ flow }) {
  /** @type {Column<unknown>[]} */
  const columns = [
    { title: 'Channel', field: 'name', show: (name) => link(name, 'channels', name) },
    { title: 'User', field: 'user' },
    { title: 'Stage', field: 'hold.stage' },
    number('Blocked for', 'hold.held_ms', duration),
    number('Waiting messages', 'parked_messages'),
    number('Waiting bytes', 'parked_bytes', bytes),
  ];
  return flow !== undefined && flow.held_channels_total > 0
    && table(counted(flow.held_channels_total, 'blocked publisher'), columns, flow.held_channels);
}

/** @param {unknown[]} groups */
const groupTable = (groups) => table('Largest groups', [
  { title: 'Key', field: 'key', show: (/** @type {string | null} */ key) => key ?? '(no key)' },
  number('Ready', 'messages_ready'),
  number('Unacked', 'messages_unacknowledged'),
  number('Oldest', 'oldest_message_age_ms', duration),
], groups);

/** @param {Paged<unknown>} incidents */
function incidentTable({ items }) {
  const columns = [{ title: 'Time', field: 'time', show: time }, { title: 'Kind', field: 'kind' }, { title: 'Details', field: 'text' },
    ...(items.some((own) => Object.hasOwn(Object(own), 'node')) ? [{ title: 'Node', field: 'node' }] : [])];
  return items.length > 0 && table('Recent incidents', columns, items);
}

/** @param {Queue} queue */
function knownFigures(queue) {
  if (queue.messages === undefined) {
    return note('The counts, rates and history are unknown until the queue can be reached. It may hold messages.');
  }
  return isStream(queue) ? streamFigures(queue) : figures(queue);
}

/** @type {Tab} */
function overviewTab(queue, current) {
  const why = shared(() => get(`${queuePath(queue)}/why`));
  return [
    live('Diagnosis', () => Promise.all([why(), current()]), diagnosis),
    live('Figures', current, knownFigures),
    ...(isStream(queue) ? [namedOffsets(queue)] : []),
    queueCharts(current),
    ...(queue.groups && queue.access.includes('read') ? [onDemand('Groups', () => get(`${queuePath(queue)}/groups`), groupTable)] : []),
    live('Blocked publishers', current, blockedPublishers),
    live('Consumers', current, (/** @type {Queue} */ { consumer_details: consumers = [] }) =>
      table('Consumers', QUEUE_CONSUMER_COLUMNS, consumers)),
    live('Message balance', why, balanceTable),
    live('Incidents', () => get(`${path`incidents/${queue.vhost}/${queue.name}`}?page=1&page_size=10`), incidentTable),
  ];
}

const unreadable = () => note('You need the read permission on this queue to see its messages.');

/** @type {Tab} */
function messagesTab(queue) {
  // The form publishes through the default exchange.
  const publish = loaded('Publish a message', accessReader({ vhost: queue.vhost, exchange: 'amq.default' }),
    (access) => (access.includes('write') ? [publishForm(queue.vhost, '', queue.name)] : []));
  if (!queue.access.includes('read')) {
    return [unreadable(), publish];
  }
  if (isStream(queue)) {
    return [streamBrowser(queue), publish];
  }
  const browser = messageBrowser(queue, [
    ['state', 'State', { choices: [['', 'any'], 'ready', 'unacked', 'delayed', 'dead-lettering'] }],
    HEADER_FIELD,
    ['message_id', 'Message ID', {}],
    ['skip', 'Skip', { type: 'number', min: 0, placeholder: '0' }],
  ], ['Move']);
  return [browser, publish, getForm(queuePath(queue))];
}

/** @type {Tab} */
const bindingsTab = (queue) => [
  bindingsList('Bindings', `${queuePath(queue)}/bindings`, mayBindTo(queue.access)),
  ...(mayBindTo(queue.access) ? [bindForm('Add a binding to this queue', { vhost: queue.vhost, destination_type: 'queue', destination: queue.name })] : []),
];

/** @param {Queue} queue */
const details = (queue) => facts({
  Type: queue.type,
  Node: queue.node,
  Durable: queue.durable,
  'Auto delete': queue.auto_delete,
  'Exclusive to': queue.owner_pid_details && link(queue.owner_pid_details.name, 'connections', queue.owner_pid_details.name),
  Policy: queue.policy ?? null,
  'Operator policy': queue.operator_policy ?? null,
  'Memory without bodies': bytes(queue.memory),
  'Time at prefetch': duration(queue.at_prefetch_ms),
  Arguments: queue.arguments,
  'Arguments without effect': queue.unknown_arguments?.join(', '),
});

/** @param {{settings: Setting[]}} effective */
function settingTable({ settings }) {
  const chosen = settings.filter(({ origin }) => origin !== 'default');
  const defaults = settings.filter(({ origin, value }) => origin === 'default' && value !== null);
  const columns = [
    { title: 'Setting', field: 'key' },
    { title: 'Value', field: 'value', show: (/** @type {unknown} */ value) => element('code', {}, JSON.stringify(value)) },
    { title: 'Source', field: 'origin' },
  ];
  return table('Effective settings', columns, [...chosen, ...defaults]);
}

/** @type {Tab} */
function settingsTab(queue, current) {
  const settings = shared(() => get(`${queuePath(queue)}/settings`));
  return [
    card('Details', live('Details', current, details), element('div', { class: 'buttons' }, argumentsButton(queue)),
      live('Conversion', current, convertButton)),
    live('Earlier arguments', () => current().then(readEarlierArguments), earlierArguments),
    live('Overrides', settings, (/** @type {{additive_policies?: AdditivePolicy[]}} */ own) => overrideTable(queue, own.additive_policies ?? [])),
    live('Settings', settings, settingTable),
  ];
}

/** @type {Tab} */
const storageTab = (queue) => [...(queue.type === 'classic' ? [] : [replicas(queue)]), queueDiskReport(queuePath(queue))];

/** @type {Map<string, [string, Tab]>} */
const TABS = new Map([
  ['overview', ['Overview', overviewTab]],
  ['messages', ['Messages', messagesTab]],
  ['dead-letters', ['Dead letters', (queue) => (queue.access.includes('read') ? deadLetterParts(queue) : [unreadable()])]],
  ['bindings', ['Bindings', bindingsTab]],
  ['settings', ['Settings', settingsTab]],
  ['storage', ['Storage', storageTab]],
]);

/**
 * @param {Queue} queue
 * @returns {Content[]}
 */
function actionsOf(queue) {
  const { vhost, name, policy, access } = queue;
  const [mayConfigure, mayRead] = [access.includes('configure'), access.includes('read')];
  const own = queuePath(queue);
  const where = withNames`the queue "${name}" in "${vhost}"`;
  /** @type {(question: string, field: 'messages' | 'messages_ready', noun: string) => () => Promise<string>} */
  const withCount = (question, field, noun) => async () => {
    const present = await readCount(queue, field);
    return `${question} ${present === undefined ? 'Their number is unknown.' : `It has ${counted(present, noun)} now.`}`;
  };
  const edit = policy ? link('Edit policy', 'policies', vhost, policy) : link('Add a policy', 'new-policy', vhost, name);
  edit.className = 'button';
  const find = link('Find a message', 'search', vhost, name);
  find.className = 'button';
  return [
    mayRead && find,
    overrideButton(queue),
    may('policymaker') && edit,
    ...(isStream(queue) || !mayConfigure ? [] : deliveryButtons(queue)),
    !isStream(queue) && mayRead && action('Purge', `Purge queue ${name}`,
      withCount(`Delete all ready messages from ${where}?`, 'messages_ready', 'ready message'), () => remove(`${own}/contents`)),
    mayConfigure && action('Delete', `Delete queue ${name}`, withCount(`Delete ${where} with all its messages?`, 'messages', 'message'), () => remove(own), '#/queues'),
  ];
}

/**
 * @param {string} vhost
 * @param {string} name
 * @param {string} [tab]
 * @returns {Page | undefined}
 */
export function queuePage(vhost, name, tab = 'overview') {
  const [, partsOf] = TABS.get(tab) ?? [];
  if (!partsOf) {
    return undefined;
  }
  const own = queuePath({ vhost, name });
  const actions = element('div', { class: 'buttons' });
  const readAccess = accessReader({ vhost, queue: name });
  /** @type {Access[]} */
  let access = [];
  const read = async () => {
    try {
      access = await readAccess();
      const queue = { ...await get(tab === 'overview' ? `${own}?${historyQuery('lengths', 'msg_rates')}` : own), access };
      show(actions, actionsOf(queue));
      return queue;
    } catch (error) {
      show(actions);
      throw error;
    }
  };
  const summary = (/** @type {Queue} */ queue) => element('p', { class: 'tools' },
    (queue.state !== 'running' || !queue.problems) && state(queue.state), pauseEnd(queue),
    isStream(queue) ? 'Stream' : `${sentence(queue.type)} queue`, queueBadges(queue), deadLetterTarget(queue));
  const whenMissing = () => [
    // These users see the problems of all virtual hosts, but the broker hides the queues themselves.
    may('monitoring') && !may('administrator')
      && note(`It does not exist, or you have no permissions in the virtual host "${vhost}".`),
    access.includes('configure') && declareQueueButton('Declare this queue', { vhost, name }),
  ];
  // A stream's dead letters cannot be grouped or moved. They are among its messages.
  const hasTab = (/** @type {Queue} */ queue, /** @type {string} */ address) => !isStream(queue) || address !== 'dead-letters';
  return {
    title: name,
    trail: [link('Queues', 'queues'), vhost],
    actions: [actions],
    parts: [loaded(`Queue ${name}`, read, (queue, current) => [
      live('Summary', current, summary),
      live('Conversion', () => current().then(readConversion), conversionProgress),
      problemsOf({ type: 'queue', name, vhost }),
      tabs('Queue', [...TABS].filter(([address]) => hasTab(queue, address))
        .map(([address, [caption]]) => [caption, 'queues', vhost, name, address]), tab),
      ...(hasTab(queue, tab) ? partsOf : messagesTab)(queue, current),
    ], whenMissing)],
  };
}

// One message: its content, and why it was dead-lettered.

/** @import { Column, Content, Death, Message, QueuedMessage, Table } from '../types.js' */
import { element, link } from '../elements.js';
import { bytes, count, duration, time } from '../figures.js';
import { facts } from '../parts.js';
import { table } from '../table.js';
import { badge, counted, note } from './layout.js';

/** How many bytes of a payload are requested and shown. */
export const PAYLOAD_MAX = 65536;
/** How many characters of a payload its summary line has. */
const EXCERPT_MAX = 200;

/** The captions of the dead-letter reasons. */
export const DEATH_REASONS = new Map([
  ['rejected', 'rejected'],
  ['delivery_limit', 'delivery limit'],
  ['expired', 'expired'],
  ['maxlen', 'length limit'],
  ['hold_timeout', 'hold timeout'],
  ['node_stopped', 'node stopped'],
  ['queue_unreachable', 'queue unreachable'],
  ['queue_deleted', 'queue deleted'],
  ['rolled_back', 'rolled back'],
]);

/** @param {string} reason */
export const reasonBadge = (reason) => badge(DEATH_REASONS.get(reason) ?? reason, 'warning');

/**
 * Returns a duration that keeps its milliseconds while it is short.
 * @param {number | undefined} ms
 */
export const latency = (ms) => (ms !== undefined && ms < 10_000 ? `${count(ms)} ms` : duration(ms));

/** @param {number | undefined} moment */
const optionalTime = (moment) => (moment === undefined ? undefined : time(moment));

/**
 * @param {Message} message
 * @param {Table} state Facts to show first.
 * @returns {Content[]}
 */
export function messageContent({ properties, payload, ...message }, state) {
  const { headers, ...others } = /** @type {Table} */ ({ ...properties });
  /** @type {Column<unknown>[]} */
  const columns = [
    { title: 'Name', field: '0' },
    { title: 'Value', field: '1', show: (value) => element('code', {}, typeof value === 'string' ? value : JSON.stringify(value)) },
  ];
  const headerRows = Object.entries(headers ?? {});
  return [
    facts({
      ...state,
      Exchange: message.exchange || '(default)',
      'Routing key': message.routing_key,
      Size: bytes(message.payload_bytes),
      ...others,
    }),
    element('pre', { tabindex: 0, 'aria-label': 'Payload' }, payload),
    message.payload_encoding === 'base64' && note('The payload is not UTF-8 text and is shown as base64.'),
    message.payload_bytes > PAYLOAD_MAX && note(`Only the first ${bytes(PAYLOAD_MAX)} are shown.`),
    headerRows.length > 0 && element('details', {},
      element('summary', {}, counted(headerRows.length, 'header')), table('Headers', columns, headerRows)),
  ];
}

/**
 * @param {Death} death
 * @param {string} vhost
 * @param {Message} [message]
 * @returns {Content[]}
 */
function deathDetails(death, vhost, message) {
  const { headers } = /** @type {{headers?: Table}} */ (message?.properties ?? {});
  const client = headers?.['x-death-client'];
  /** @type {Column<unknown>[]} */
  const columns = [
    { title: 'Time', field: 'time', show: (moment) => optionalTime(moment) ?? '–' },
    { title: 'Ended by', field: 'end' },
    { title: 'Held for', field: 'held_ms', show: latency, isNumber: true },
  ];
  return [
    facts({
      'Application’s reason': death.application_reason,
      'Dead-lettered from': link(death.queue, 'queues', vhost, death.queue),
      'First dead-lettered at': optionalTime(death.time),
      'Times for this reason': count(death.count),
      'Last consumer': death.consumer_tag,
      'Failed by client': typeof client === 'string' ? client : undefined,
    }),
    death.attempts.length > 0 && table('Delivery attempts', columns, death.attempts),
  ];
}

/**
 * @param {QueuedMessage} queued
 * @returns {Content[]} The four cells of the summary line.
 */
function summaryCells({ state, arrived, message, death, delayed_until: due, bytes: size }) {
  const excerpt = element('code', {}, message?.payload.slice(0, EXCERPT_MAX));
  if (arrived) {
    return [death ? reasonBadge(death.reason) : bytes(size), message?.routing_key, excerpt, time(arrived)];
  }
  if (!death) {
    return [badge(state), message?.routing_key, excerpt, due === undefined ? bytes(size) : `due ${time(due)}`];
  }
  const attempts = death.attempts.length > 0 && counted(death.attempts.length, 'attempt');
  return [
    [reasonBadge(death.reason), state !== 'ready' && badge(state)],
    death.queue,
    death.application_reason ?? excerpt,
    [attempts, optionalTime(death.time)].filter(Boolean).join(' · '),
  ];
}

/**
 * A summary line that opens to the whole message.
 * @param {QueuedMessage} queued
 * @param {string} vhost
 * @returns {HTMLElement}
 */
export function messageDisclosure(queued, vhost) {
  const { entry, message, death, channel_details: channel } = queued;
  // Of the blocked messages, only those that are not enqueued yet have a channel: their publisher's.
  const isParked = queued.state === 'blocked' && Boolean(channel);
  const { message_id: id } = /** @type {{message_id?: string}} */ (message?.properties ?? {});
  const summary = element('summary', {},
    element('span', { class: 'quiet identity', title: id }, queued.arrived ? `Offset ${entry}` : id), summaryCells(queued).map((cell) => element('span', {}, cell)));
  const details = element('details', {}, summary);
  // A page of large payloads is slow to lay out, so the content is added when it is first opened.
  details.addEventListener('toggle', () => details.append(element('div', { class: 'stack' },
    death && deathDetails(death, vhost, message),
    message ? messageContent(message, queued.arrived ? { Offset: String(entry), Arrived: time(queued.arrived) } : {
      State: queued.state,
      Node: queued.node,
      'Delivery count': queued.delivery_count,
      Requeues: queued.acquired_count || undefined,
      'Last requeue': queued.last_requeue,
      'Last reason': queued.failure_reason,
      'Next attempt': queued.delayed_until === undefined ? optionalTime(queued.next_attempt) : undefined,
      Consumer: queued.consumer_tag,
      [isParked ? 'Published on' : 'Delivered on']: channel && link(channel.name, 'channels', channel.name),
      'Delivered at': optionalTime(queued.unacked_since),
      'Delayed until': optionalTime(queued.delayed_until),
      'Expires at': optionalTime(queued.expires_at),
      'Entry ID': isParked ? undefined : String(entry),
    }) : note('The message has left the queue.'))), { once: true });
  return details;
}

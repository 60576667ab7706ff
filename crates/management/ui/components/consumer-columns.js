// The columns of tables of consumers.

/** @import { Column, Consumer } from '../types.js' */
import { element, link } from '../elements.js';
import { count, duration } from '../figures.js';
import { closeConnectionButton } from './close-connection.js';
import { badge, meter } from './layout.js';
import { latency } from './message.js';

/** @type {Column<Consumer>[]} */
export const CONSUMER_COLUMNS = [
  {
    title: 'Consumer',
    field: 'consumer_tag',
    needs: ['channel_details.name', 'ack_required', 'exclusive', 'activity_status'],
    show: (tag, consumer) => element('span', { class: 'badges' },
      link(tag, 'channels', consumer.channel_details.name),
      !consumer.ack_required && badge('auto-ack'),
      consumer.exclusive && badge('exclusive'),
      consumer.activity_status !== 'up'
        && badge(consumer.activity_status.replaceAll('_', ' '), consumer.activity_status === 'timeout' ? 'bad' : 'neutral')),
  },
  { title: 'Queue', field: 'queue.name', needs: ['queue.vhost'], show: (name, { queue }) => link(name, 'queues', queue.vhost, name) },
  { title: 'Virtual host', field: 'queue.vhost', isOptional: true },
  {
    title: 'Client',
    field: 'client_name',
    needs: ['channel_details.connection_name'],
    show: (name, { channel_details: channel }) => link(name || channel.connection_name, 'connections', channel.connection_name),
  },
  { title: 'User', field: 'channel_details.user', isOptional: true },
  { title: 'Node', field: 'channel_details.node', isOptional: true },
  {
    title: 'Unacked / prefetch',
    field: 'messages_unacknowledged',
    needs: ['prefetch_count'],
    isNumber: true,
    show: (unacked, { prefetch_count: prefetch }) => element('span', { class: 'usage' },
      prefetch > 0 && meter('Prefetch in use', unacked ?? 0, prefetch), `${count(unacked)} / ${prefetch > 0 ? count(prefetch) : '∞'}`),
  },
  { title: 'Oldest unacked', field: 'oldest_unacked_ms', show: latency, isNumber: true },
  { title: 'Ack latency', field: 'ack_latency_ms', show: latency, isNumber: true },
  { title: 'Ack timeout', field: 'consumer_timeout', show: (ms) => (ms > 0 ? duration(ms) : 'none'), isNumber: true, isOptional: true },
];

/** @param {string[]} titles */
const without = (...titles) =>
  CONSUMER_COLUMNS.filter(({ title, isOptional }) => !isOptional && !titles.includes(String(title)));

export const CHANNEL_CONSUMER_COLUMNS = without('Client');

/** @type {Column<Consumer>[]} */
export const QUEUE_CONSUMER_COLUMNS = [
  ...without('Queue'),
  { title: 'Connection', field: 'channel_details.connection_name', show: (name) => closeConnectionButton(name, undefined, 'Close') },
];

// The page of one channel.

/** @import { Channel, Page } from '../types.js' */
import { get, path } from '../api.js';
import { CHANNEL_CONSUMER_COLUMNS } from '../components/consumer-columns.js';
import { channelChart, historyQuery } from '../components/history.js';
import { card, counted, loaded, tiles } from '../components/layout.js';
import { element, link } from '../elements.js';
import { count, duration } from '../figures.js';
import { facts, live, state } from '../parts.js';
import { table } from '../table.js';

/** @param {Channel} channel */
const blockage = ({ hold }) => hold && element('div', { class: 'why held' },
  element('strong', {}, `Blocked for ${duration(hold.held_ms)}, with ${counted(hold.parked_messages, 'message')} waiting`),
  element('ul', {}, hold.held_by.map(({ queue, vhost, cause, held_ms: ms }) =>
    element('li', {}, queue ? link(cause, 'queues', vhost, queue) : cause, `, for ${duration(ms)}`))),
  element('p', {}, `Stage: ${hold.stage}. Signals in use: ${hold.levers.join(', ') || 'none'}.`));

/** @param {Channel} channel */
const figures = (channel) => tiles([
  ['Consumers', count(channel.consumer_count)],
  ['Prefetch', channel.prefetch_count > 0 ? count(channel.prefetch_count) : 'no limit'],
  ['Unacked', count(channel.messages_unacknowledged)],
  ['Unconfirmed', count(channel.messages_unconfirmed)],
  channel.transactional && ['Uncommitted', count(channel.messages_uncommitted), `and ${counted(channel.acks_uncommitted, 'ack')}`],
]);

/** @param {Channel} channel */
const details = ({ connection_details: connection, ...channel }) => facts({
  State: state(channel.state),
  Connection: link(connection.name, 'connections', connection.name),
  User: channel.user,
  'Virtual host': channel.vhost,
  Node: channel.node,
  'Publisher confirms': channel.confirm,
  Transactional: channel.transactional,
});

/**
 * @param {string} name
 * @returns {Page}
 */
export function channelPage(name) {
  const own = path`channels/${name}`;
  return {
    title: name,
    trail: [link('Channels', 'channels')],
    parts: [loaded(`Channel ${name}`, () => get(`${own}?${historyQuery('msg_rates')}`), (_, current) => [
      live('Blockage', current, blockage),
      live('Figures', current, figures),
      channelChart(current),
      live('Consumers', current, (/** @type {Channel} */ { consumer_details: consumers = [] }) =>
        table('Consumers', CHANNEL_CONSUMER_COLUMNS, consumers)),
      card('Details', live('Details', current, details)),
    ])],
  };
}

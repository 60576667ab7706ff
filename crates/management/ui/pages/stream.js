// The parts of a queue's page that differ for a stream.

/** @import { Column, NamedOffset, Paged, Part, Queue } from '../types.js' */
import { Refusal, get, path, remove } from '../api.js';
import { card, tiles } from '../components/layout.js';
import { messagePages } from '../components/message-browser.js';
import { messageDisclosure } from '../components/message.js';
import { bytes, count, rate, time, withNames } from '../figures.js';
import { action, bareForm, live } from '../parts.js';
import { number, table } from '../table.js';
import { queuePath } from './queues.js';

/** How many named offsets are shown. */
const OFFSETS_MAX = 100;

/** @param {Queue} stream */
export function streamFigures(stream) {
  const { first_timestamp: first, last_timestamp: last } = stream;
  const perSecond = (/** @type {string} */ key) => rate(stream.message_stats?.[`${key}_details`]?.rate ?? 0);
  return tiles([
    ['Retained', count(stream.messages)],
    ['First offset', count(stream.first_offset), first ? `arrived ${time(first)}` : false],
    ['Next offset', count(stream.next_offset), last ? `last arrival ${time(last)}` : false],
    ['Size', bytes(stream.message_bytes), `segments: ${count(stream.segments)}`],
    ['Consumers', count(stream.consumers)],
    ['In', perSecond('publish')],
    ['Out', perSecond('deliver_get'), `${perSecond('ack')} acked`],
  ]);
}

/**
 * The named offsets, with the greatest lag first.
 * @param {Queue} stream
 * @returns {Part}
 */
export function namedOffsets(stream) {
  const own = `${queuePath(stream)}/offsets`;
  /** @type {Column<NamedOffset>[]} */
  const columns = [
    { title: 'Name', field: 'name' },
    number('Next offset', 'next_offset'),
    number('Lag', 'lag'),
    { title: 'Actions', field: 'name', show: (name) => stream.access.includes('read') && action('Delete', `Delete offset ${name}`,
      withNames`Delete the offset "${name}"? The next consumer with this name starts where its x-stream-offset says.`,
      () => remove(`${own}${path`/${name}`}`)) },
  ];
  const read = () => get(`${own}?page=1&page_size=${OFFSETS_MAX}&sort=lag&sort_reverse=true`);
  return live('Named offsets', read, (/** @type {Paged<NamedOffset>} */ { items }) =>
    table(items.length < OFFSETS_MAX ? 'Named offsets' : `Named offsets: the ${OFFSETS_MAX} that lag most`, columns, items));
}

/**
 * The messages of a stream from an offset or a time.
 * @param {Queue} stream
 * @returns {Part}
 */
export function streamBrowser(stream) {
  let start = 'offset=first';
  const pages = messagePages((previous) => `${queuePath(stream)}/peek?${previous ? `after=${previous.entry}` : start}`,
    (message) => messageDisclosure(message, stream.vhost), 'No messages');
  /** @type {HTMLFormElement} */
  const form = bareForm('Show', [
    ['offset', 'From offset', { placeholder: '1000, first, last, or age: 15m' }],
    ['since', 'From time', { type: 'datetime-local', step: 1 }],
  ], async (/** @type {Record<string, string>} */ { offset, since }) => {
    if (offset && since) {
      throw new Refusal(0, { reason: 'Give an offset or a time, but not both' });
    }
    start = since ? `time=${new Date(since).getTime()}` : `offset=${encodeURIComponent(offset.trim() || 'first')}`;
    await pages.restart();
    return '';
  });
  form.classList.add('inline');
  return card('Messages', form, pages);
}

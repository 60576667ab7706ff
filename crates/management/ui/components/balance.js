// A queue's messages: how many entered and left for each reason, how long they waited, and who published them.

/** @import { Column, Content, QueueWhy } from '../types.js' */
import { count, duration, time } from '../figures.js';
import { number, table } from '../table.js';
import { badge, counted, note, sentence } from './layout.js';

/** @typedef {{reason: string, messages: number, text: string, unrequested: boolean}} Removal */

/** @type {Column<Removal>[]} */
const COLUMNS = [
  {
    title: 'What happened',
    field: 'text',
    show: (text, { unrequested }) => [sentence(text), ' ', unrequested && badge('unrequested drop', 'bad')],
  },
  { title: 'Reason', field: 'reason' },
  number('Messages', 'messages'),
];

/** @type {Column<unknown>[]} */
const PUBLISHER_COLUMNS = [
  { title: 'User', field: 'user' },
  { title: 'Connection', field: 'client' },
  number('Messages', 'messages'),
  { title: 'Last publish', field: 'last_at_ms', show: time },
];

/**
 * @param {number} ms
 * @returns {string}
 */
const waitText = (ms) => (ms < 1000 ? `${count(ms)} ms` : duration(ms));

/**
 * @param {QueueWhy} why
 * @returns {Content}
 */
export function balanceTable(why) {
  const { counted_since_ms: since, publishers = [], publishers_since_ms: publishersSince } = why;
  return [
    removalTable(why),
    waitTable(why),
    since !== undefined && note(`Counted since ${time(since)}.`),
    publishersSince !== undefined && table(`Main publishers since ${time(publishersSince)}`, PUBLISHER_COLUMNS, publishers),
  ];
}

/**
 * @param {QueueWhy} why
 * @returns {Content}
 */
function waitTable({ wait_times: waits }) {
  if (waits === undefined) {
    return false;
  }
  const rows = waits.buckets.map(({ up_to_ms: upTo, messages }, index) => {
    const above = waitText(waits.buckets[index - 1]?.up_to_ms ?? 0);
    return { range: upTo === undefined ? `Over ${above}` : `${above} to ${waitText(upTo)}`, messages };
  });
  return table(`Time until the first delivery: ${waitText(waits.total_ms / waits.messages)} on average`,
    [{ title: 'Waited', field: 'range' }, number('Messages', 'messages')], rows.filter(({ messages }) => messages > 0));
}

/**
 * @param {QueueWhy} why
 * @returns {Content}
 */
function removalTable({ message_balance: balance, removal_reasons: meanings = {} }) {
  if (balance === undefined) {
    return false;
  }
  const rows = Object.entries(balance.removed).map(([reason, messages]) => ({ reason, messages, ...meanings[reason] }));
  const removed = rows.reduce((sum, { messages }) => sum + messages, 0);
  return table(`${counted(balance.entered, 'message')} entered: ${count(balance.present)} present, ${count(removed)} removed`, COLUMNS, rows);
}

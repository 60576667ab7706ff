// What became of a queue's messages: how many entered, are present, and left for each reason.

/** @import { Column, Content, QueueWhy } from '../types.js' */
import { count } from '../figures.js';
import { number, table } from '../table.js';
import { badge, counted, sentence } from './layout.js';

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

/**
 * @param {QueueWhy} why
 * @returns {Content}
 */
export function balanceTable({ message_balance: balance, removal_reasons: meanings = {} }) {
  if (balance === undefined) {
    return false;
  }
  const rows = Object.entries(balance.removed).map(([reason, messages]) => ({ reason, messages, ...meanings[reason] }));
  const removed = rows.reduce((sum, { messages }) => sum + messages, 0);
  return table(`${counted(balance.entered, 'message')} entered: ${count(balance.present)} present, ${count(removed)} removed`, COLUMNS, rows);
}

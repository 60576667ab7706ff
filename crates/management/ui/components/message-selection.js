// The messages that an action takes: their description and their number.

/** @import { DiscardReport, MessageSelection } from '../types.js' */
import { post } from '../api.js';
import { element, show } from '../elements.js';
import { count, duration, text } from '../figures.js';
import { facts, refused } from '../parts.js';
import { counted } from './layout.js';

/**
 * Returns the caption and the value of each condition.
 * @param {MessageSelection} selection
 * @returns {string[][]}
 */
export const describeFilter = ({ filter, after }) => Object.entries({
  State: filter.state,
  Reason: filter.reason,
  From: filter.died_in,
  'Application’s reason contains': filter.application_reason,
  'Application’s reason is': filter.exact_application_reason === '' ? '(none)' : filter.exact_application_reason,
  Priority: filter.priority,
  Type: filter.type,
  'Original routing key': filter.routing_key,
  Headers: filter.headers,
  'Message ID': filter.message_id,
  'Older than': filter.older_than_ms && duration(filter.older_than_ms),
  'Newer than': filter.newer_than_ms && duration(filter.newer_than_ms),
  'Entry ID above': after,
}).filter(([, value]) => value !== undefined).map(([caption, value]) => [caption, text(value)]);

/**
 * Sends a discard, or its dry run, one batch after the other. Yields the totals after each.
 * @param {string} queuePath
 * @param {MessageSelection & {dry_run?: boolean}} request
 * @param {number} limit
 * @returns {AsyncGenerator<{matched: number, discarded: number, until?: number, more: boolean}>}
 */
export async function* discardBatches(queuePath, { after, until, ...request }, limit) {
  let [matched, discarded, more] = [0, 0, true];
  while (more) {
    /** @type {DiscardReport} */
    const report = await post(`${queuePath}/discard`, { ...request, after, until, limit: limit - matched });
    [after, until] = [report.last_entry, until ?? report.newest_entry];
    matched += report.matched;
    discarded += report.discarded;
    more = report.more && matched < limit;
    yield { matched, discarded, until, more };
  }
}

/**
 * Describes a selection in a dialog, and counts its waiting messages for as long as that is open.
 * @param {string} queuePath
 * @param {MessageSelection} selection
 */
export function countedSelection(queuePath, selection) {
  const status = element('p', { role: 'status' }, 'Counting…');
  /** @type {number | undefined} */
  let until;
  /** @returns {Promise<number | undefined>} */
  async function countAll() {
    try {
      for await (const totals of discardBatches(queuePath, { ...selection, dry_run: true }, Number.MAX_SAFE_INTEGER)) {
        until = totals.until;
        if (!totals.more) {
          show(status, 'This applies to ', element('strong', {}, counted(totals.matched, 'waiting message')), '. Later ones stay.');
          return totals.matched;
        }
        if (!status.isConnected) {
          break;
        }
        show(status, `Counting: ${count(totals.matched)} so far…`);
      }
    } catch (error) {
      status.replaceWith(refused(error, 'The messages cannot be counted: '));
    }
    return undefined;
  }
  const conditions = selection.entries ? [['Messages', `${count(selection.entries.length)} selected`]] : describeFilter(selection);
  return {
    node: element('div', { class: 'stack' }, conditions.length > 0 && facts(Object.fromEntries(conditions)), status),
    /** Their number, or `undefined` if they were not all counted. */
    total: countAll(),
    /** Returns the selection without the messages that have arrived since the dialog opened. */
    bounded: () => ({ ...selection, until }),
  };
}

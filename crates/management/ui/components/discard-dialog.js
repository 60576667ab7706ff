// The dialog that discards messages, with a dry run.

/** @import { DiscardReport, MessageFilter } from '../types.js' */
import { Refusal, post } from '../api.js';
import { count } from '../figures.js';
import { bareForm } from '../parts.js';
import { openDialog } from './dialog.js';
import { counted, note } from './layout.js';
import { scopeOf } from './move-dialog.js';

const DISCARD = 'Discard';

/**
 * @param {string} address The route that discards.
 * @param {string} name The queue or the delayed exchange.
 * @param {MessageFilter} filter
 * @param {number[]} entries The selected messages. If there are none, all that match the filter are discarded.
 * @param {() => void} onDiscarded
 */
export function openDiscardDialog(address, name, filter, entries, onDiscarded) {
  /**
   * @param {Record<string, any>} _
   * @param {string} pressed
   */
  async function submit(_, pressed) {
    if (entries.length === 0 && Object.keys(filter).length === 0) {
      throw new Refusal(0, { reason: 'Select messages or set a filter first. To remove all messages, purge the queue.' });
    }
    const isDryRun = pressed !== DISCARD;
    const request = { ...(entries.length > 0 ? { entries } : { filter }), dry_run: isDryRun };
    let [examined, done] = [0, 0];
    /** @type {{after?: number, until?: number}} */
    let range = {};
    /** @type {DiscardReport} */
    let report;
    try {
      do {
        report = /** @type {DiscardReport} */ (await post(address, { ...request, ...range }));
        range = { after: report.last_entry, until: range.until ?? report.newest_entry };
        examined += report.examined;
        done += isDryRun ? report.matched : report.discarded;
      } while (report.more && dialog.open);
    } finally {
      if (!isDryRun) {
        onDiscarded();
      }
    }
    return `${counted(done, 'message')} ${isDryRun ? 'would be discarded' : 'discarded'}, of ${count(examined)} examined.`;
  }

  const dialog = openDialog(`Discard messages of ${name}`,
    note('Discarded messages are gone for good, and are not dead-lettered. Those that a consumer has stay.'),
    scopeOf(filter, entries),
    bareForm(['Dry run', DISCARD], [], submit));
}

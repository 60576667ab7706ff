// The dialog that counts messages, and then discards those and no others.

/** @import { DiscardReport, MessageSelection, Named } from '../types.js' */
import { invalid, path, post } from '../api.js';
import { element, show } from '../elements.js';
import { count, withNames } from '../figures.js';
import { bareForm, refused } from '../parts.js';
import { openDialog } from './dialog.js';
import { counted, note } from './layout.js';
import { describeFilter, selectionFacts } from './message-selection.js';

/**
 * Sends a discard, or its dry run, one batch after the other. Yields the totals after each.
 * @param {string} queuePath
 * @param {MessageSelection & {dry_run?: boolean}} request
 * @param {number} limit
 * @returns {AsyncGenerator<{matched: number, discarded: number, until?: number, more: boolean}>}
 */
async function* discardBatches(queuePath, { after, until, ...request }, limit) {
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
 * Counts the waiting messages of a selection in `status`, for as long as that is shown.
 * @param {string} queuePath
 * @param {MessageSelection} selection
 * @param {HTMLElement} status
 * @returns {Promise<{matched: number, until?: number} | undefined>} `undefined` if they were not all counted.
 */
async function countAll(queuePath, selection, status) {
  try {
    for await (const totals of discardBatches(queuePath, { ...selection, dry_run: true }, Number.MAX_SAFE_INTEGER)) {
      if (!totals.more) {
        show(status, 'This applies to ', element('strong', {}, counted(totals.matched, 'waiting message')), '. Later ones stay.');
        return totals;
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

/**
 * @param {Named} queue
 * @param {MessageSelection} selection
 * @param {() => void} onDiscarded
 */
export async function openDiscardDialog({ vhost, name }, selection, onDiscarded) {
  if (!selection.entries && describeFilter(selection).length === 0) {
    throw invalid('Select messages or set a filter first. To remove all messages, purge the queue.');
  }
  const queuePath = path`queues/${vhost}/${name}`;
  const status = element('p', { role: 'status' }, 'Counting…');
  const dialog = openDialog(withNames`Discard messages of ${name}`,
    note('Discarded messages are gone for good, and are not dead-lettered. Those that a consumer has stay.'), selectionFacts(selection), status);
  const { matched: total, until } = await countAll(queuePath, selection, status) ?? {};
  if (!total) {
    return;
  }
  const form = bareForm(`Discard ${counted(total, 'message')}`, [], async () => {
    // The count is used up by the first attempt, even if that fails halfway.
    confirm.disabled = true;
    let done = 0;
    try {
      for await (const { discarded } of discardBatches(queuePath, { ...selection, until }, total)) {
        done = discarded;
        if (!dialog.open) {
          break;
        }
      }
    } finally {
      onDiscarded();
    }
    return `${counted(done, 'message')} discarded.`;
  });
  const confirm = form.querySelector('button');
  confirm.className = 'danger solid';
  status.after(form);
}

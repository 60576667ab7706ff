// The dialog that counts messages, and then discards those and no others.

/** @import { MessageSelection, Named } from '../types.js' */
import { invalid, path } from '../api.js';
import { withNames } from '../figures.js';
import { bareForm } from '../parts.js';
import { openDialog } from './dialog.js';
import { counted, note } from './layout.js';
import { countedSelection, describeFilter, discardBatches } from './message-selection.js';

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
  const scope = countedSelection(queuePath, selection);
  const dialog = openDialog(withNames`Discard messages of ${name}`,
    note('Discarded messages are gone for good, and are not dead-lettered. Those that a consumer has stay.'), scope.node);
  const total = await scope.total;
  if (!total) {
    return;
  }
  const form = bareForm(`Discard ${counted(total, 'message')}`, [], async () => {
    // The count is used up by the first attempt, even if that fails halfway.
    confirm.disabled = true;
    let done = 0;
    try {
      for await (const { discarded } of discardBatches(queuePath, scope.bounded(), total)) {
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
  scope.node.after(form);
}

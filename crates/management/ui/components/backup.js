// The dialog that downloads a backup of the node or cluster.

import { askForBlob } from '../api.js';
import { element } from '../elements.js';
import { bytes } from '../figures.js';
import { bareForm, tell } from '../parts.js';
import { openDialog } from './dialog.js';
import { saveAs } from './download.js';
import { button, note } from './layout.js';

function openBackupDialog() {
  const cancellation = new AbortController();
  const progress = element('progress', { hidden: true, 'aria-label': 'Progress' });
  const skip = { type: 'checkbox', help: 'Their classic queues are then missing from the backup.' };
  const form = bareForm('Download', [['skip', 'Leave out nodes that are down', skip]], async (/** @type {{skip: boolean}} */ values) => {
    const name = `sluicemq-backup-${new Date().toISOString().slice(0, 19).replaceAll(':', '')}Z.tar`;
    progress.removeAttribute('value');
    progress.hidden = false;
    try {
      const archive = await askForBlob(`backup?skip_unreachable=${values.skip}`, cancellation.signal,
        (/** @type {number} */ value, /** @type {number} */ total) => total > 0 && Object.assign(progress, { max: total, value }));
      saveAs(archive, name);
      dialog.close();
      tell(`Downloaded ${name} (${bytes(archive.size)})`);
      return '';
    } finally {
      progress.hidden = true;
    }
  });
  const dialog = openDialog('Download a backup',
    note('The archive has all definitions, password hashes and durable messages. Closing this dialog cancels the download.'),
    note('The browser holds the whole archive before it saves it. For more than about 1 GiB, use ', element('code', {}, 'sluicectl backup'), '.'),
    progress, form);
  dialog.addEventListener('close', () => cancellation.abort());
}

export const backupButton = () => button('Download a backup', openBackupDialog);

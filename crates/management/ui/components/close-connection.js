// Closing connections, with a reason that the client receives.

/** @import { BulkAction } from '../types.js' */
import { path, remove } from '../api.js';
import { formButton } from './form-dialog.js';

const CONSEQUENCE = 'Unacknowledged messages are requeued. The client may reconnect.';

/**
 * @param {string} name
 * @param {string} [reason]
 */
function close(name, reason) {
  // A header is a string of bytes, and the broker decodes it as UTF-8.
  const headers = reason && { 'x-reason': String.fromCharCode(...new TextEncoder().encode(reason)) };
  return remove(path`connections/${name}`, headers);
}

/** @type {BulkAction} */
export const CLOSE_CONNECTIONS = { caption: 'Close', noun: 'connection', warning: CONSEQUENCE, run: ({ name }) => close(name) };

/**
 * @param {string} name
 * @param {string} [next] The page to go to afterwards.
 * @param {string} [caption]
 */
export function closeConnectionButton(name, next, caption = 'Close connection') {
  const button = formButton(`Close connection ${name}`, 'Close connection', () => [
    ['reason', 'Reason', { maxlength: 200, help: `Sent to the client. ${CONSEQUENCE}` }],
  ], async ({ reason }) => {
    await close(name, reason);
    return { notice: `Connection ${name} closed`, next };
  }, caption);
  button.classList.add('danger');
  return button;
}

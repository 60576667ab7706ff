// Modal dialogs. The browser keeps the focus inside, closes them on Escape and then restores the focus.

/** @import { Content } from '../types.js' */
import { element } from '../elements.js';

/**
 * Opens a dialog, which is removed when it closes.
 * @param {string} title
 * @param {Content[]} content
 * @returns {HTMLDialogElement}
 */
export function openDialog(title, ...content) {
  /** @type {HTMLDialogElement} */
  const dialog = element('dialog', { 'aria-label': title, onclose: () => dialog.remove() },
    element('h2', {}, title),
    ...content,
    element('button', { type: 'button', class: 'dismiss', 'aria-label': 'Close dialog', onclick: () => dialog.close() }, '×'));
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * Asks before an action that cannot be undone. The focus starts on Cancel.
 * @param {string} question
 * @param {string} caption The caption of the confirming button.
 * @param {Content[]} details
 * @returns {Promise<boolean>}
 */
export function confirmed(question, caption, ...details) {
  // The second click of a double click was meant for what was there before.
  const onclick = (/** @type {MouseEvent} */ { detail }) => detail > 1 || dialog.close('yes');
  const dialog = openDialog(question, ...details, element('div', { class: 'buttons' },
    element('button', { type: 'button', autofocus: true, onclick: () => dialog.close() }, 'Cancel'),
    element('button', { type: 'button', class: 'danger solid', onclick }, caption)));
  return new Promise((resolve) => dialog.addEventListener('close', () => resolve(dialog.returnValue === 'yes')));
}

/** A dialog belongs to the page that opened it. */
function closeAll() {
  document.querySelectorAll('dialog').forEach((dialog) => dialog.close());
}
addEventListener('hashchange', closeAll);
document.addEventListener('login-refused', closeAll);

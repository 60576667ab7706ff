// Buttons that open a form in a dialog.

/** @import { Field } from '../types.js' */
import { get, invalid } from '../api.js';
import { element } from '../elements.js';
import { visible } from '../figures.js';
import { bareForm, moveOn, tell } from '../parts.js';
import { openDialog } from './dialog.js';
import { button, note } from './layout.js';

/**
 * The dialog stays open and shows the reason if `submit` is refused, and also stays if that returns
 * nothing. Otherwise it closes, shows the notice, and goes to the page `next` if there is one.
 * @param {string} title The title of the dialog, and the accessible name of the button.
 * @param {string} caption The caption of the form's button.
 * @param {() => Field[] | Promise<Field[]>} fieldsOf Called each time the dialog opens.
 * @param {(values: Record<string, any>) => Promise<{notice: string, next?: string} | undefined>} submit
 * @param {string} [shortTitle] The caption of the button, if it is not the title.
 */
export function formButton(title, caption, fieldsOf, submit, shortTitle = title) {
  let isOpening = false;
  return button(shortTitle, async () => {
    if (isOpening) {
      return;
    }
    isOpening = true;
    try {
      const form = bareForm(caption, await fieldsOf(), async (/** @type {Record<string, any>} */ values) => {
        const { notice, next } = await submit(values) ?? {};
        if (notice === undefined) {
          return 'Nothing was changed.';
        }
        dialog.close();
        tell(visible(notice));
        if (next) {
          moveOn(next);
        }
        return '';
      });
      const dialog = openDialog(visible(title), form);
    } finally {
      isOpening = false;
    }
  }, { 'aria-label': title });
}

/**
 * A button for an action that needs an explanation and may take long. The dialog stays open until the
 * action has ended, and shows the reason if it is refused.
 * @param {string} caption
 * @param {string} title The title of the dialog, and the accessible name of the button.
 * @param {string} consequence
 * @param {() => Promise<unknown>} act
 * @param {'danger'} [tone]
 */
export function confirmedButton(caption, title, consequence, act, tone) {
  return button(caption, () => {
    const form = bareForm(caption, [], async () => {
      await act();
      dialog.close();
      tell(`${title}: done`);
      return '';
    });
    form.querySelector('button').className = tone ? `${tone} solid` : '';
    form.querySelector('.buttons').prepend(element('button', { type: 'button', autofocus: true, onclick: () => dialog.close() }, 'Cancel'));
    const dialog = openDialog(`${title}?`, note(consequence), form);
  }, { class: tone, 'aria-label': title });
}

/**
 * Returns the row of a list that has these values, if there is one.
 * @param {string} listPath
 * @param {Record<string, string>} key
 */
export async function findRow(listPath, key) {
  const filters = Object.entries(key).map((pair) => ['filter', pair.join('=')]);
  const { items } = await get(`${listPath}?${new URLSearchParams([['paged', 'true'], ['page', '1'], ['page_size', '1'], ...filters])}`);
  return items[0];
}

/**
 * Refuses to add an object that exists, because the API would replace it or report success.
 * @param {string} listPath
 * @param {string} noun
 * @param {string} name
 */
export async function requireNewName(listPath, noun, name) {
  if (await findRow(listPath, { name })) {
    throw invalid(`The ${noun} "${visible(name)}" exists already. Choose another name, or open the existing one.`);
  }
}

/**
 * Refuses to save a form if the stored object is no longer the one that the form started from.
 * @param {unknown} opened
 * @param {unknown} current
 */
export function requireUnchanged(opened, current) {
  if (JSON.stringify(opened) !== JSON.stringify(current)) {
    throw invalid('Somebody else has changed this since you opened it, so nothing was saved. Open it again, and repeat your change.');
  }
}

/**
 * A button for a form that starts from the stored object, and does not save over somebody else's change.
 * @template T
 * @param {string} title
 * @param {() => Promise<T | undefined>} read Returns only what the form would replace.
 * @param {(stored: T) => Field[] | Promise<Field[]>} fieldsOf
 * @param {(values: Record<string, any>, stored: T) => Promise<{notice: string} | undefined>} save
 * @param {{caption?: string, shortTitle?: string}} [captions]
 */
export function editButton(title, read, fieldsOf, save, { caption = 'Save', shortTitle = 'Edit' } = {}) {
  /** @type {T} */
  let stored;
  return formButton(title, caption, async () => {
    const found = await read();
    if (found === undefined) {
      throw invalid('It has been deleted meanwhile.');
    }
    stored = found;
    return fieldsOf(stored);
  }, async (values) => {
    requireUnchanged(stored, await read());
    return save(values, stored);
  }, shortTitle);
}

// Buttons that open a form in a dialog.

/** @import { Field } from '../types.js' */
import { Refusal, get } from '../api.js';
import { element } from '../elements.js';
import { bareForm, moveOn, tell } from '../parts.js';
import { openDialog } from './dialog.js';
import { button, note } from './layout.js';

/**
 * The dialog stays open and shows the reason if `submit` is refused. Otherwise it closes, shows the
 * notice, and goes to the page `next` if there is one.
 * @param {string} title The title of the dialog, and the accessible name of the button.
 * @param {string} caption The caption of the form's button.
 * @param {() => Field[] | Promise<Field[]>} fieldsOf Called each time the dialog opens.
 * @param {(values: Record<string, any>) => Promise<{notice: string, next?: string}>} submit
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
        const { notice, next } = await submit(values);
        dialog.close();
        tell(notice);
        if (next) {
          moveOn(next);
        }
        return '';
      });
      const dialog = openDialog(title, form);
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
 * Refuses to add an object under a name that is taken, because the API would replace the existing one.
 * @param {string} listPath
 * @param {string} noun
 * @param {string} name
 */
export async function requireNewName(listPath, noun, name) {
  const query = new URLSearchParams({ paged: 'true', page: '1', page_size: '1', columns: 'name', filter: `name=${name}` });
  const { filtered_count: found } = await get(`${listPath}?${query}`);
  if (found > 0) {
    throw new Refusal(0, { reason: `The ${noun} "${name}" exists already. Edit it, or choose another name.` });
  }
}

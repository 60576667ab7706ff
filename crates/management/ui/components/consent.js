// The one dialog for changes that may lose messages. It shows the broker's preview, and sends back the
// consent that belongs to that preview.

/** @import { ChangePreview, Column, Consequence, Content } from '../types.js' */
import { Refusal } from '../api.js';
import { element } from '../elements.js';
import { count, visible } from '../figures.js';
import { table } from '../table.js';
import { confirmed } from './dialog.js';
import { badge, note, sentence } from './layout.js';

/**
 * @template T
 * @typedef {object} Change
 * @property {string} question Names the action and its object.
 * @property {string} caption The verb on the confirming button.
 * @property {(query: string) => Promise<T>} send Makes the change, with this query in its request.
 * @property {ChangePreview} [preview] The user is asked first if it has anything but warnings.
 * @property {Content[]} [details] Shown below the preview. With them, the user is always asked first.
 * @property {(refused: ChangePreview) => Promise<ChangePreview | undefined>} [previewRest] For a change in
 *   batches: returns the preview of the refused batch and all later ones, or `undefined` to give up.
 */

/**
 * @param {ChangePreview} preview
 * @returns {Content}
 */
export function consequenceTable({ consequences = [], consequence_count: total = consequences.length }) {
  const caption = total > consequences.length ? `Consequences (the first ${count(consequences.length)} of ${count(total)})` : 'Consequences';
  /** @type {Column<Consequence>[]} */
  const columns = [{ title: 'What happens', field: 'text', show: (text, { is_loss: isLoss, is_warning: isWarning }) =>
    element('span', { class: 'badges' }, isLoss && badge('destroys messages', 'bad'), isWarning && badge('warning', 'warning'), visible(sentence(text))) }];
  return total > 0 && table(caption, columns, consequences);
}

/**
 * Shows a preview, and returns whether the user agrees to it.
 * @param {{question: string, caption: string}} change
 * @param {ChangePreview} preview
 * @param {Content[]} details
 */
export const agrees = ({ question, caption }, preview, ...details) =>
  confirmed(question, preview.consent ? `${caption} and accept the loss` : caption, consequenceTable(preview), ...details);

/**
 * Makes a change, and asks again for as long as the broker finds more losses than the user has seen.
 * @template T
 * @param {Change<T>} change
 * @returns {Promise<{result: T} | undefined>} `undefined` if the user has cancelled it.
 */
export async function withConsent(change) {
  const { send, preview = {}, details, previewRest = async (refused) => refused } = change;
  const isAskedFirst = details !== undefined || preview.consequences?.some((found) => !found.is_warning);
  if (isAskedFirst && !(await agrees(change, preview, ...(details ?? [])))) {
    return undefined;
  }
  let { consent } = preview;
  for (;;) {
    try {
      // Without `accept_loss=false`, RabbitMQ's routes accept any loss.
      return { result: await send(String(new URLSearchParams({ accept_loss: 'false', ...(consent && { consent }) }))) };
    } catch (error) {
      if (!(error instanceof Refusal && error.preview)) {
        throw error;
      }
      const current = await previewRest(error.preview);
      const why = note(consent ? 'More would be lost than you have accepted, so the broker has stopped. These are the current numbers.'
        : 'The broker has stopped before it lost a message.');
      if (!current || !(await agrees(change, current, why))) {
        return undefined;
      }
      ({ consent } = current);
    }
  }
}

/**
 * Adds the first warning of a preview to the notice of its change.
 * @param {string} notice
 * @param {ChangePreview} preview
 */
export function withWarning(notice, { consequences = [] }) {
  const warning = consequences.find((found) => found.is_warning);
  return warning ? `${notice}, but ${warning.text}` : notice;
}

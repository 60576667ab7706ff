// The state of the broker's own policy files: their errors, and the changes that wait for consent.

/** @import { AwaitedConsent, Content, ReloadStatus } from '../types.js' */
import { Refusal, get, invalid, path, put } from '../api.js';
import { element } from '../elements.js';
import { live, moveOn, tell } from '../parts.js';
import { may } from '../session.js';
import { agrees, consequenceTable } from './consent.js';
import { badge, button, note } from './layout.js';

/** @param {AwaitedConsent} waiting */
const previewOf = ({ id, losses, loss_count: total }) =>
  ({ consent: id, consequence_count: total, consequences: losses.map((text) => ({ text, is_loss: true, is_warning: false })) });

/**
 * The id of a named set's request starts with the name and a dot.
 * @param {AwaitedConsent} waiting
 */
const filesOf = ({ id }) => (id.includes('.') ? `the set '${id.split('.')[0]}'` : 'the files without a name');

/** @param {AwaitedConsent} waiting */
async function consentTo(waiting) {
  if (!(await agrees({ question: `Apply ${filesOf(waiting)}?`, caption: 'Apply' }, previewOf(waiting)))) {
    return;
  }
  try {
    await put(path`policy-files/consent/${waiting.id}`);
    tell('Consent given. The broker applies the files, or asks again if much more would be lost by now');
  } catch (error) {
    throw error instanceof Refusal && error.status === 404
      ? invalid('Nothing was applied, because the files or their losses have changed meanwhile. Look at them again.') : error;
  } finally {
    moveOn();
  }
}

/**
 * @param {ReloadStatus | undefined} status
 * @returns {Content}
 */
function stateOf(status) {
  const { policies: { files = [], faults = [] } = {}, awaiting_consent: awaited = [] } = status ?? {};
  // The faults also have a sentence for each change that waits.
  const errors = faults.filter((fault) => !awaited.some(({ id }) => fault.includes(id)));
  return files.length + faults.length > 0 && element('section', { class: 'card', 'aria-label': 'Policy files' },
    element('h2', {}, 'Policy files'),
    faults.length === 0 && element('p', {}, badge('in effect', 'good')),
    errors.map((error) => element('div', {}, badge('not in effect', 'bad'), element('p', { class: 'refusal' }, error))),
    awaited.map((waiting) => element('div', { class: 'stack' },
      element('p', {}, badge('waits for consent', 'warning'), ` Correct ${filesOf(waiting)}, or ${may('administrator') ? '' : 'ask an administrator to '}consent.`),
      consequenceTable(previewOf(waiting)),
      may('administrator') && element('div', { class: 'buttons' },
        button('Consent…', () => consentTo(waiting), { class: 'danger', 'aria-label': `Consent to ${filesOf(waiting)}` })))),
    faults.length > 0 && note('Each set of files that has an error or waits keeps its earlier policies, which these pages show.'),
    files.length > 0 && note('The files of this node: ', ...files.flatMap((file, index) => [index > 0 && ', ', element('code', {}, file)]), '.'));
}

/** The part is empty without files, and for a user who may not read their state. */
export const policyFileState = () => live('Policy files', async () => (may('monitoring') ? get('reload') : undefined), stateOf);

// Changes to an existing queue: overrides of single settings, and its arguments.

/** @import { AdditivePolicy, ChangePreview, Column, Content, Field, Queue, QueueWhy, Table } from '../types.js' */
import { Refusal, get, path, put, remove } from '../api.js';
import { element } from '../elements.js';
import { duration, withNames } from '../figures.js';
import { moveOn, tell } from '../parts.js';
import { may } from '../session.js';
import { number, table } from '../table.js';
import { withConsent, withWarning } from './consent.js';
import { editButton, formButton, requireUnchanged } from './form-dialog.js';
import { button, counted, note } from './layout.js';
import { readHints, settingsEditor } from './settings-editor.js';

/** @param {Queue} queue */
const pathOf = ({ vhost, name }) => path`queues/${vhost}/${name}`;

/**
 * Previews a change with its dry run, and makes it.
 * @param {import('./consent.js').Change<ChangePreview>} wanted
 * @param {string} done What to say afterwards.
 * @returns {Promise<{notice: string} | undefined>} `undefined` if the user has cancelled it.
 */
async function change(wanted, done) {
  const changed = await withConsent({ ...wanted, preview: await wanted.send('dry_run=true') });
  return changed && { notice: withWarning(done, changed.result) };
}

/**
 * A button for a change that needs no form.
 * @param {Parameters<typeof change>[0]} wanted
 * @param {string} done
 * @param {Record<string, unknown>} attributes
 */
const changeButton = (wanted, done, attributes) => button(wanted.caption, async () => {
  const changed = await change(wanted, done);
  if (changed) {
    tell(changed.notice);
    moveOn();
  }
}, attributes);

/** @param {Queue} queue */
export function overrideButton(queue) {
  /** @returns {Promise<Field[]>} */
  const fields = async () => [
    ['setting', 'Setting', { control: settingsEditor('Setting', (await readHints()).policy_keys, {}, (hint) => hint.applies_to.includes(queue.type)) }],
    ['ends', 'Ends after', { type: 'number', unit: 'milliseconds', min: 1, value: '1h',
      help: 'If it is empty, the override stays until it is ended. It does not end by itself while that would destroy messages.' }],
  ];
  return may('policymaker') && formButton('Override a setting', 'Override', fields, ({ setting, ends }) => {
    const entries = Object.entries(setting);
    if (entries.length !== 1) {
      throw new Refusal(0, { reason: 'An override has one key. Add one, or remove the others.' });
    }
    const [[key, value]] = entries;
    const body = { value, duration_ms: ends };
    return change({
      question: withNames`Override ${key} of the queue "${queue.name}"?`,
      caption: 'Override',
      send: (query) => put(`${pathOf(queue)}/${path`overrides/${key}`}?${query}`, body),
    }, `Overrode ${key} of queue ${queue.name}`);
  });
}

/**
 * @param {Queue} queue
 * @param {AdditivePolicy[]} policies
 * @returns {Content}
 */
export function overrideTable(queue, policies) {
  const end = (/** @type {string} */ key) => changeButton({
    question: withNames`End the override of ${key} of the queue "${queue.name}"?`,
    caption: 'End',
    send: (query) => remove(`${pathOf(queue)}/${path`overrides/${key}`}?${query}`),
  }, `Ended the override of ${key}`, { 'aria-label': `End the override of ${key}` });
  /** @param {number | undefined} at */
  const ends = (at) => {
    if (at === undefined) {
      return 'when it is ended';
    }
    return at > Date.now() ? `in ${duration(at - Date.now())}` : 'as soon as that destroys no message';
  };
  /** @type {Column<AdditivePolicy>[]} */
  const columns = [
    { title: 'Setting', field: 'overrides' },
    { title: 'Ends', field: 'name', show: (_, { until_ms: at }) => ends(at) },
    { title: 'To keep it, add this to the policies of a file', field: 'yaml', show: (yaml) => element('code', {}, yaml) },
    { title: 'Action', field: 'overrides', show: (key) => may('policymaker') && end(key) },
  ];
  const overrides = policies.filter((own) => own.overrides);
  return overrides.length > 0 && table('Overrides', columns, overrides);
}

/** @param {Queue} queue */
export function argumentsButton(queue) {
  const read = async () => (await get(`${pathOf(queue)}?disable_stats=true`)).arguments;
  /** @type {(stored: Table) => Promise<Field[]>} */
  const fields = async (stored) => {
    const hints = await readHints();
    const initial = Object.fromEntries(Object.entries(stored).filter(([name]) => name !== 'x-queue-type'));
    const isOffered = (/** @type {{name: string, applies_to: string[]}} */ { name, applies_to: types }) =>
      types.includes(queue.type) && hints.policy_keys.some((key) => `x-${key.name}` === name);
    return [['arguments', 'Arguments', { control: settingsEditor('Arguments', hints.queue_arguments, initial, isOffered) }]];
  };
  return !queue.exclusive && queue.access.includes('configure') && editButton('Change arguments', read, fields, (body, stored) => change({
    question: withNames`Change the arguments of the queue "${queue.name}"?`,
    caption: 'Change',
    async send(query) {
      // The question may have been open for long.
      requireUnchanged(stored, await read());
      return put(`${pathOf(queue)}/arguments?${query}`, body);
    },
  }, `Changed the arguments of queue ${queue.name}`), { caption: 'Change', shortTitle: 'Change arguments' });
}

/**
 * @param {Queue} queue
 * @returns {Promise<[Queue, QueueWhy | undefined]>}
 */
export const readEarlierArguments = async (queue) => [queue, queue.earlier_arguments && await get(`${pathOf(queue)}/why`)];

/**
 * @param {[Queue, QueueWhy | undefined]} responses
 * @returns {Content}
 */
export function earlierArguments([queue, why]) {
  const [sets, clients] = [queue.earlier_arguments ?? [], why?.earlier_declarations ?? []];
  return sets.length > 0 && element('div', { class: 'stack' },
    note(`The queue also accepts declarations with ${counted(sets.length, 'earlier set')} of arguments. They change nothing.`),
    table('Earlier arguments', [{ title: 'Arguments', field: 'text', show: (/** @type {string} */ text) => element('code', {}, text) }],
      sets.map((own) => ({ text: JSON.stringify(own) }))),
    clients.length > 0 && table('Clients that have declared them', [
      { title: 'Connection', field: 'client' },
      { title: 'User', field: 'user' },
      number('Declarations', 'declarations'),
      { title: 'Last one', field: 'last_at_ms', show: (/** @type {number} */ at) => `${duration(Math.max(0, Date.now() - at))} ago` },
    ], clients),
    queue.access.includes('configure') && element('div', { class: 'buttons' }, changeButton({
      question: withNames`Refuse clients that declare the queue "${queue.name}" with its earlier arguments?`,
      caption: 'Stop accepting them',
      details: [],
      send: (query) => remove(`${pathOf(queue)}/earlier-arguments?${query}`),
    }, 'Stop accepting earlier arguments: done', { class: 'danger', 'aria-label': 'Stop accepting earlier arguments' })));
}

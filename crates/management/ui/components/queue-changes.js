// Changes to an existing queue: overrides of single settings, and its arguments.

/** @import { AdditivePolicy, Column, Consequence, Content, Field, PolicyPlan, Queue, QueueWhy, Table } from '../types.js' */
import { Refusal, get, path, put, remove } from '../api.js';
import { element } from '../elements.js';
import { count, duration, withNames } from '../figures.js';
import { action, moveOn, tell } from '../parts.js';
import { may } from '../session.js';
import { number, table } from '../table.js';
import { confirmed } from './dialog.js';
import { editButton, formButton } from './form-dialog.js';
import { badge, button, counted, note, sentence } from './layout.js';
import { readHints, settingsEditor } from './settings-editor.js';

/** @param {Queue} queue */
const pathOf = ({ vhost, name }) => path`queues/${vhost}/${name}`;

/**
 * @param {PolicyPlan} plan
 * @returns {Content}
 */
export function consequenceTable({ consequences, consequence_count: total }) {
  const caption = total > consequences.length ? `Consequences (the first ${count(consequences.length)} of ${count(total)})` : 'Consequences';
  /** @type {Column<Consequence>[]} */
  const columns = [{ title: 'What happens', field: 'text', show: (text, { is_loss: isLoss, is_warning: isWarning }) =>
    element('span', { class: 'badges' }, isLoss && badge('destroys messages', 'bad'), isWarning && badge('warning', 'warning'), sentence(text)) }];
  return total > 0 && table(caption, columns, consequences);
}

/**
 * Plans a change, asks for consent if it destroys stored messages, and makes it.
 * @param {(query: string) => Promise<PolicyPlan>} send
 * @param {string} done What to say afterwards.
 * @returns {Promise<{notice: string}>}
 */
async function change(send, done) {
  const plan = await send('?dry_run=true');
  const isLoss = plan.consequences.some((own) => own.is_loss);
  if (isLoss && !(await confirmed('Destroy stored messages?', 'Change', consequenceTable(plan)))) {
    return { notice: 'Nothing was changed' };
  }
  await send(`?accept_loss=${isLoss}`);
  const warning = plan.consequences.find((own) => own.is_warning);
  return { notice: warning ? `${done}, but ${warning.text}` : done };
}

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
    return change((query) => put(`${pathOf(queue)}/${path`overrides/${key}`}${query}`, body), `Overrode ${key} of queue ${queue.name}`);
  });
}

/**
 * @param {Queue} queue
 * @param {AdditivePolicy[]} policies
 * @returns {Content}
 */
export function overrideTable(queue, policies) {
  const end = (/** @type {string} */ key) => button('End', async () => {
    try {
      const { notice } = await change((query) => remove(`${pathOf(queue)}/${path`overrides/${key}`}${query}`), `Ended the override of ${key}`);
      tell(notice);
      moveOn();
    } catch (error) {
      tell(error instanceof Error ? error.message : String(error), true);
    }
  }, { 'aria-label': `End the override of ${key}` });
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
  return !queue.exclusive && editButton('Change arguments', read, fields, (body) =>
    change((query) => put(`${pathOf(queue)}/arguments${query}`, body), `Changed the arguments of queue ${queue.name}`),
  { caption: 'Change', shortTitle: 'Change arguments' });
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
    element('div', { class: 'buttons' }, action('Stop accepting them', 'Stop accepting earlier arguments',
      withNames`Refuse clients that declare the queue "${queue.name}" with its earlier arguments?`, () => remove(`${pathOf(queue)}/earlier-arguments`))));
}

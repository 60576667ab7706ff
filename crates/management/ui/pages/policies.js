// Policies and operator policies: their lists, and an editor with a preview of what would change.

/** @import { Column, Content, Field, Hint, Named, Page, Part, Policy, PolicyChange, PolicyPlan } from '../types.js' */
import { get, path, post, put, remove } from '../api.js';
import { consequenceTable, withConsent, withWarning } from '../components/consent.js';
import { differenceList } from '../components/differences.js';
import { requireNewName, requireUnchanged } from '../components/form-dialog.js';
import { badge, button, card, counted, group, loaded, note, onDemand, sentence } from '../components/layout.js';
import { policyFileState } from '../components/policy-files.js';
import { readHints, settingsEditor } from '../components/settings-editor.js';
import { element, link, show } from '../elements.js';
import { count, visible, withNames } from '../figures.js';
import { bareForm, facts, live, moveOn, tell } from '../parts.js';
import { may } from '../session.js';
import { list, number, table } from '../table.js';
import { vhostField } from '../vhosts.js';

/** @typedef {'policies' | 'operator-policies'} Kind The first segment of the API's path. */

const NOUNS = { policies: 'policy', 'operator-policies': 'operator policy' };
/** @param {Kind} kind */
const mayEdit = (kind) => may(kind === 'policies' ? 'policymaker' : 'administrator');

/** The kinds of object that each value of `apply-to` covers, in the terms of the hints. */
const TARGETS = new Map([
  ['all', ['classic', 'quorum', 'stream', 'exchange']],
  ['queues', ['classic', 'quorum', 'stream']],
  ['classic_queues', ['classic']],
  ['quorum_queues', ['quorum']],
  ['streams', ['stream']],
  ['exchanges', ['exchange']],
]);

/** @param {Policy['definition']} definition */
const definitionList = (definition) => element('ul', { class: 'differences' },
  Object.entries(definition).map(([key, value]) => element('li', {}, `${key}: `, element('code', {}, JSON.stringify(value)))));

/**
 * @param {Kind} kind
 * @param {string} title
 */
function policyList(kind, title) {
  /** @type {Column<Policy>[]} */
  const columns = [
    { title: 'Name', field: 'name', show: (name, { vhost, origin, additive }) => element('span', { class: 'badges' },
      mayEdit(kind) ? link(name, kind, vhost, name) : visible(name), additive && badge('additive'), origin === 'file' && badge('from a file')) },
    { title: 'Virtual host', field: 'vhost' },
    { title: 'Pattern', field: 'pattern', show: (pattern) => element('code', {}, pattern) },
    { title: 'Applies to', field: 'apply-to' },
    number('Priority', 'priority'),
    { title: 'Definition', field: 'definition', show: definitionList, isUnsorted: true },
  ];
  return list(title, kind, columns, (/** @type {string} */ vhost) => `${kind}/${path`${vhost}`}`);
}

/** @returns {Page} */
export function policiesPage() {
  const addLink = (/** @type {string} */ caption, /** @type {string} */ address) =>
    element('a', { href: `#/${address}`, class: 'button' }, caption);
  return {
    title: 'Policies',
    actions: [
      mayEdit('policies') && addLink('Add a policy', 'new-policy'),
      mayEdit('operator-policies') && addLink('Add an operator policy', 'new-operator-policy'),
    ],
    parts: [policyFileState(), policyList('policies', 'Policies'), policyList('operator-policies', 'Operator policies')],
  };
}

/**
 * @param {PolicyPlan} plan
 * @returns {Content[]}
 */
function changedObjects(plan) {
  /** @type {(title: string) => Column<PolicyChange>[]} */
  const columns = (title) => [
    { title, field: 'name' },
    { title: 'Changes', field: 'values', show: (values, change) => differenceList([
      ...[{ field: 'policy', ...change.policy }, { field: 'operator policy', ...change.operator_policy }].filter(({ from, to }) => from !== to),
      ...values,
    ]) },
  ];
  /** @type {(caption: string, total: number, shown: unknown, rows: unknown[]) => Content} */
  const section = (caption, total, shown, rows) =>
    total > 0 && table(total > rows.length ? `${caption} (the first ${count(rows.length)} are listed)` : caption, shown, rows);
  return [
    plan.queue_count + plan.exchange_count === 0 && element('p', {}, 'No queue or exchange would change.'),
    section(`${counted(plan.queue_count, 'queue')} would change`, plan.queue_count, columns('Queue'), plan.queues),
    section(`${counted(plan.exchange_count, 'exchange')} would change`, plan.exchange_count, columns('Exchange'), plan.exchanges),
    section(`Another policy takes precedence for ${count(plan.overridden_count)}`, plan.overridden_count,
      [{ title: 'Name', field: 'name' }, { title: 'Kind', field: 'kind' }, { title: 'Policy', field: 'policy' }], plan.overridden),
  ];
}

/**
 * @param {Kind} kind
 * @param {Hint[]} hints
 * @param {Partial<Policy>} initial
 * @param {boolean} isNew
 * @returns {Part}
 */
function editor(kind, hints, initial, isNew) {
  const isOperator = kind === 'operator-policies';
  const control = settingsEditor('Definition', hints, initial.definition ?? {}, (hint, valueOf) =>
    (!isOperator || hint.operator_policy) && hint.applies_to.some((target) => TARGETS.get(String(valueOf('apply-to')))?.includes(target)));
  const appliesTo = initial['apply-to'] ?? 'queues';
  const targets = [...TARGETS.keys()].filter((target) => !isOperator || !['all', 'exchanges'].includes(target));
  const [field, label, options] = vhostField();
  /** @type {Field[]} */
  const identity = [
    ['name', 'Name', { required: true, value: initial.name }],
    [field, label, { ...options, ...(initial.vhost && { value: initial.vhost }) }],
  ];
  /** @type {Field} */
  const additive = ['additive', 'Additive', { type: 'checkbox', checked: initial.additive, help: 'It sets only its own keys, over the other policies.' }];
  /** @type {Field[]} */
  const fields = [
    ...(isNew ? identity : []),
    ['pattern', 'Pattern', { value: initial.pattern, required: isNew, placeholder: '^orders\\.', help: 'A regular expression, matched anywhere in the name.' }],
    ['apply-to', 'Apply to', { choices: [...new Set([...targets, appliesTo])], value: appliesTo }],
    ['priority', 'Priority', { type: 'number', value: initial.priority ?? 0, help: `Only the matching ${NOUNS[kind]} with the highest priority applies.` }],
    ...(isOperator ? [] : [additive]),
    ['definition', 'Definition', { control }],
  ];

  const preview = element('div', { class: 'stack', role: 'status' });
  let edits = 0;
  const clearPreview = () => {
    edits += 1;
    preview.replaceChildren(note('Preview lists the queues and exchanges that would change. It changes nothing.'));
  };
  clearPreview();
  const form = bareForm(['Preview', 'Save'], fields, async (/** @type {Record<string, any>} */ values, /** @type {string} */ pressed) => {
    const { vhost = initial.vhost, name = initial.name, ...edited } = values;
    const policy = { ...edited, until_ms: edited.additive ? initial.until_ms : undefined };
    const own = `${kind}/${path`${vhost}/${name}`}`;
    clearPreview();
    const submittedAt = edits;
    const requireNoConflict = async () =>
      (isNew ? requireNewName(`${kind}/${path`${vhost}`}`, NOUNS[kind], name) : requireUnchanged(initial, await get(own)));
    await requireNoConflict();
    const plan = await post(`${own}/plan`, policy);
    if (edits === submittedAt) {
      show(preview, consequenceTable(plan), changedObjects(plan));
    }
    const saved = pressed === 'Save' && await withConsent({
      question: withNames`Save the ${NOUNS[kind]} "${name}"?`,
      caption: 'Save',
      preview: plan,
      async send(query) {
        // The question may have been open for long.
        await requireNoConflict();
        return put(`${own}?${query}`, policy);
      },
    });
    if (saved) {
      tell(withWarning(withNames`${sentence(NOUNS[kind])} ${name} saved`, plan));
      moveOn('#/policies');
    }
    return '';
  });
  // A preview must never describe other values than the form has.
  form.addEventListener('input', clearPreview);
  return group('pair', card(sentence(NOUNS[kind]), form), card('Preview', preview));
}

/**
 * @param {Kind} kind
 * @param {Named} [queue] A queue that the policy is meant for.
 * @returns {Page}
 */
export function newPolicyPage(kind, queue) {
  const initial = queue ? { ...queue, pattern: `^${queue.name.replaceAll(/[\\^$.*+?()[\]{}|]/g, '\\$&')}$` } : {};
  return {
    title: `New ${NOUNS[kind]}`,
    trail: [link('Policies', 'policies')],
    parts: [loaded('Policy keys', readHints, (hints) => [editor(kind, hints.policy_keys, initial, true)])],
  };
}

/** Only administrators may read the configuration, which has the path. */
function policyFiles() {
  const read = async () => (may('administrator') ? (await get('config/effective')).policies?.path : undefined);
  return onDemand('Policy files', read, (/** @type {string | undefined} */ files) => note(
    'This policy can be changed only in its file. The broker applies the change within a second. ',
    files
      ? ['This node reads ', element('code', {}, files), /\.ya?ml$/.test(files) && [' and ', element('code', {}, files.replace(/\.ya?ml$/, '.d/*.yaml'))], '.'].flat()
      : ['The setting ', element('code', {}, 'policies.path'), ' names the files.']));
}

/** @param {() => Promise<Policy>} current */
const readOnly = (current) => card('Defined in a policy file',
  policyFiles(),
  live('Policy', current, (/** @type {Policy} */ policy) => facts({
    Pattern: policy.pattern, 'Applies to': policy['apply-to'], Priority: policy.priority, Additive: policy.additive, Definition: definitionList(policy.definition),
  })));

/**
 * @param {Kind} kind
 * @param {string} vhost
 * @param {string} name
 * @returns {Page}
 */
export function policyPage(kind, vhost, name) {
  const own = `${kind}/${path`${vhost}/${name}`}`;
  const what = withNames`${NOUNS[kind]} ${name}`;
  const deleteButton = button('Delete', async () => {
    const plan = await post(`${own}/plan?delete=true`);
    const question = withNames`Delete the ${NOUNS[kind]} "${name}"?`;
    if (await withConsent({ question, caption: 'Delete', preview: plan, details: changedObjects(plan), send: (query) => remove(`${own}?${query}`) })) {
      tell(`Delete ${what}: done`);
      moveOn('#/policies');
    }
  }, { class: 'danger', 'aria-label': `Delete ${what}`, hidden: true });
  /** @type {Hint[] | undefined} */
  let hints;
  /** @returns {Promise<Policy>} */
  const read = async () => {
    hints ??= (await readHints()).policy_keys;
    return get(own);
  };
  return {
    title: name,
    trail: [link('Policies', 'policies'), vhost],
    actions: [deleteButton],
    parts: [loaded(sentence(what), read, (policy, current) => {
      deleteButton.hidden = policy.origin === 'file';
      return policy.origin === 'file' ? [readOnly(current), policyFileState()] : [editor(kind, hints ?? [], policy, false)];
    })],
  };
}

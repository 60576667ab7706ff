// The forms that add and edit a shovel or an upstream. Each key is either in a field of its own or among the other keys.

/** @import { Field, LinkKind, Named, Table } from '../types.js' */
import { get, invalid, path, putForWarning } from '../api.js';
import { withNames } from '../figures.js';
import { vhostField } from '../vhosts.js';
import { editButton, formButton, requireNewName } from './form-dialog.js';
import { sentence } from './layout.js';

/** The API keeps the stored password where it finds this. */
const PLACEHOLDER = '********';

/** @type {Field} */
const ACK_FIELD = ['ack-mode', 'Acknowledge', { choices: ['on-confirm', 'on-publish', 'no-ack'], help: 'Only on-confirm loses no message in a failure.' }];

/**
 * Removes the user name, the password and the query, which can hold a key's password.
 * @param {unknown} uri
 */
export const withoutCredentials = (uri) => (/\?.*@/s.test(String(uri)) ? '(hidden)' : String(uri).replace(/^(\w+:\/\/)?.*@/s, '$1').split('?')[0]);

/** @param {string} key */
const isUri = (key) => key.endsWith('uri');

/** @type {(uris: unknown) => unknown} */
const withoutPasswords = (uris) => (Array.isArray(uris) ? uris.map(withoutPasswords)
  : String(uris).replace(/^(\w+:\/\/[^:/?]*:).*@/s, `$1${PLACEHOLDER}@`).replace(/([?&]password=)[^&]*/g, `$1${PLACEHOLDER}`));

/** @type {(key: string, value: unknown) => unknown} */
const shownValue = (key, value) => (isUri(key) ? withoutPasswords(value) : value);

/** @type {(field: Field) => string[] | undefined} */
const choicesOf = ([, , options]) => /** @type {(string | string[])[] | undefined} */ (options?.choices)?.map((choice) => [choice].flat()[0]);

/**
 * Returns whether a field can show a value. An empty field means that the key is not set.
 * @type {(field: Field, value: unknown) => boolean}
 */
const fits = (field, value) => (field[2]?.type === 'number' ? Number.isInteger(value)
  : typeof value === 'string' && value !== '' && (choicesOf(field)?.includes(value) ?? true));

/**
 * @param {LinkKind} kind
 * @param {Table} stored
 * @returns {Field[]}
 */
function fieldsOf({ fields }, stored) {
  const others = new Map(Object.entries(stored).map(([key, value]) => [key, shownValue(key, value)]));
  // A key that is stored under its older name, without src-, is also among the others.
  const isShown = (/** @type {Field} */ field) =>
    (others.has(field[0]) ? fits(field, others.get(field[0])) : !others.has(field[0].replace(/^src-/, '')));
  /** @type {Field[]} */
  const filled = [...fields, ACK_FIELD].filter(isShown).map(([key, label, options]) => {
    const value = others.get(key);
    others.delete(key);
    // A new URI is hidden while it is typed, because it contains a password.
    const ofUri = value === undefined ? { type: 'password', autocomplete: 'new-password', placeholder: 'amqp://user:password@host/vhost' }
      : { help: `${PLACEHOLDER} stands for the stored password. ${options?.help}` };
    return [key, label, { ...options, ...(isUri(key) && ofUri), value }];
  });
  const value = others.size > 0 ? JSON.stringify(Object.fromEntries(others), undefined, 2) : '';
  return [...filled, ['others', 'Other keys (JSON)', { json: true, value, rows: Math.min(others.size + 2, 10), placeholder: '{"reconnect-delay": 5}' }]];
}

/**
 * Returns the definition that a form describes. What was not edited keeps its stored value.
 * @param {LinkKind} kind
 * @param {string} vhost
 * @param {Record<string, any>} values
 * @param {Table} stored
 */
function definitionOf({ fields }, vhost, { others = {}, ...values }, stored) {
  /** @type {Table} */
  const typed = { ...others };
  for (const field of [...fields, ACK_FIELD]) {
    const [key, label] = field;
    const isDefault = (values[key] ?? '') === '' || (values[key] === choicesOf(field)?.[0] && (!(key in stored) || key in others));
    if (!isDefault && key in others) {
      throw invalid(`Other keys: "${key}" is also set by the field ${label}. Keep only one of them.`);
    }
    if (!isDefault) {
      typed[key] = values[key];
    } else if (isUri(key)) {
      typed[key] ??= localUri(vhost);
    }
  }
  const isUnedited = (/** @type {string} */ key) => key in stored && JSON.stringify(typed[key]) === JSON.stringify(shownValue(key, stored[key]));
  return Object.fromEntries(Object.keys(typed).map((key) => [key, (isUnedited(key) ? stored : typed)[key]]));
}

/** @param {string} vhost */
const localUri = (vhost) => `amqp:///${encodeURIComponent(vhost)}`;

/** @type {(kind: LinkKind, link: Named) => string} */
const pathOf = ({ component }, { vhost, name }) => path`parameters/${component}/${vhost}/${name}`;

/** @type {(kind: LinkKind, link: Named, value: Table) => Promise<string | null>} */
const store = (kind, link, value) => putForWarning(pathOf(kind, link), { value }).catch((error) => {
  // A refusal may quote a URI.
  error.message = error.message.replaceAll(/\w+:\/\/\S*/g, withoutCredentials);
  throw error;
});

/**
 * @param {string} title
 * @param {LinkKind} kind
 */
export const addLinkButton = (title, kind) => formButton(title, 'Add',
  () => [['name', 'Name', { required: true }], vhostField(), ...fieldsOf(kind, {})],
  async ({ vhost, name, ...values }) => {
    const value = definitionOf(kind, vhost, values, {});
    // The API accepts such an upstream, because a set of upstreams can give it the names. This UI has no sets.
    if (value.uri === localUri(vhost) && !('queue' in value || 'exchange' in value)) {
      throw invalid('The links of this upstream would feed themselves. Give the URI of another virtual host, or an upstream queue or exchange.');
    }
    await requireNewName(path`parameters/${kind.component}/${vhost}`, kind.noun, name);
    await store(kind, { vhost, name }, value);
    return { notice: withNames`${sentence(kind.noun)} ${name} added` + (kind.nextStep ? `. ${kind.nextStep}` : '') };
  });

/**
 * @param {LinkKind} kind
 * @param {Named} link
 */
export const editLinkButton = (kind, link) => editButton(withNames`Edit ${kind.noun} ${link.name}`,
  async () => /** @type {Table} */ ((await get(pathOf(kind, link))).value),
  (stored) => fieldsOf(kind, stored),
  async (values, stored) => {
    const warning = await store(kind, link, definitionOf(kind, link.vhost, values, stored));
    return { notice: withNames`${sentence(kind.noun)} ${link.name} saved` + (warning ? `. ${sentence(warning)}` : '') };
  });

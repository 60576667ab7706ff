// The lists and forms of permissions and topic permissions: all of them, a user's or a virtual host's.

/** @import { Column, Field, Part, Permission } from '../types.js' */
import { deletion } from '../admin.js';
import { invalid, path, put } from '../api.js';
import { element, link } from '../elements.js';
import { withNames } from '../figures.js';
import { list } from '../table.js';
import { vhostField } from '../vhosts.js';
import { editButton, findRow, formButton } from './form-dialog.js';

/**
 * @typedef {object} Kind
 * @property {string} route
 * @property {string} title
 * @property {('configure' | 'write' | 'read')[]} patterns
 * @property {string} subject What the patterns are matched against.
 * @property {boolean} hasExchange
 */

/** @type {Kind[]} */
const KINDS = [
  { route: 'permissions', title: 'Permissions', patterns: ['configure', 'write', 'read'], subject: 'names of queues and exchanges', hasExchange: false },
  { route: 'topic-permissions', title: 'Topic permissions', patterns: ['write', 'read'], subject: 'routing keys', hasExchange: true },
];
const PATTERN_TITLES = { configure: 'Configure', write: 'Write', read: 'Read' };

/** @type {(kind: Kind, key: Permission) => string} */
const describe = ({ title, hasExchange }, { user, vhost, exchange }) =>
  withNames`${title.toLowerCase()} of ${user} in ${vhost}` + (hasExchange ? withNames` on ${exchange}` : '');

/** @type {(kind: Kind, key: Permission) => Promise<Permission | undefined>} */
const read = ({ route }, { user, vhost, exchange }) =>
  findRow(`${path`vhosts/${vhost}`}/${route}`, { user, ...(exchange !== undefined && { exchange }) });

/** @type {(kind: Kind, permission: Permission) => Promise<{notice: string}>} */
async function save({ route, title }, { user, vhost, ...body }) {
  await put(`${route}/${path`${vhost}/${user}`}`, body);
  return { notice: withNames`${title} of ${user} in ${vhost} saved` };
}

/** @type {(kind: Kind, stored?: Permission) => Field[]} */
const patternFields = ({ patterns, subject }, stored) => patterns.map((name) => [name, PATTERN_TITLES[name],
  { value: stored?.[name] ?? '.*', help: name === 'read' && `A regular expression for ${subject}. .* allows all, and ^$ none.` }]);

/**
 * @param {Kind} kind
 * @param {Partial<Permission>} known The form asks only for what is not known, and for the patterns.
 */
function addButton(kind, known) {
  const fieldsOf = () => /** @type {Field[]} */ ([
    known.user === undefined && ['user', 'User', { required: true }],
    known.vhost === undefined && vhostField(),
    kind.hasExchange && ['exchange', 'Exchange', { required: true, value: 'amq.topic' }],
    ...patternFields(kind),
  ].filter(Boolean));
  return formButton(`Add ${kind.title.toLowerCase()}`, 'Add', fieldsOf, async (values) => {
    const permission = /** @type {Permission} */ ({ ...known, ...values });
    if (await read(kind, permission)) {
      throw invalid(`There are ${describe(kind, permission)} already. Edit them in the list.`);
    }
    return save(kind, permission);
  });
}

/**
 * @param {Kind} kind
 * @returns {Column<Permission>[]}
 */
function columnsOf(kind) {
  /** @param {Permission} row */
  const actions = (row) => {
    const { user, vhost, exchange } = row;
    const what = describe(kind, row);
    const pathOf = () => `${kind.route}/${path`${vhost}/${user}`}${kind.hasExchange ? path`/${exchange}` : ''}`;
    const edit = editButton(`Edit ${what}`, () => read(kind, row), (stored) => patternFields(kind, stored),
      (patterns, stored) => save(kind, { ...stored, ...patterns }));
    return element('span', { class: 'buttons' }, edit, deletion(what, pathOf));
  };
  return [
    { title: 'User', field: 'user', show: (user) => link(user, 'users', user) },
    { title: 'Virtual host', field: 'vhost', show: (vhost) => link(vhost, 'vhosts', vhost) },
    ...(kind.hasExchange ? [{ title: 'Exchange', field: 'exchange' }] : []),
    ...kind.patterns.map((name) => ({
      title: PATTERN_TITLES[name], field: name, show: (/** @type {string} */ pattern) => element('code', {}, pattern || '""'),
    })),
    { title: 'Actions', field: '', show: (_, row) => actions(row) },
  ];
}

/**
 * @param {string} ownerPath The path of a user or a virtual host with a final slash, or empty for all.
 * @returns {Part[]}
 */
export const permissionLists = (ownerPath) => KINDS.map((kind) => list(kind.title, ownerPath + kind.route, columnsOf(kind),
  ownerPath === '' && ((/** @type {string} */ vhost) => `${path`vhosts/${vhost}`}/${kind.route}`)));

/** @param {{user?: string, vhost?: string}} owner */
export const permissionButtons = (owner) => KINDS.map((kind) => addButton(kind, owner));

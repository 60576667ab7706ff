// The lists and forms of permissions and topic permissions: all of them, a user's or a virtual host's.

/** @import { Column, Field, Part, Permission } from '../types.js' */
import { deletion } from '../admin.js';
import { path, put } from '../api.js';
import { element, link } from '../elements.js';
import { list } from '../table.js';
import { vhostField } from '../vhosts.js';
import { formButton } from './form-dialog.js';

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

/**
 * @param {Kind} kind
 * @param {Partial<Permission>} known The form asks only for what is not known, and for the patterns.
 * @param {string} title
 * @param {string} [shortTitle]
 */
function editButton({ route, title: kindTitle, patterns, subject, hasExchange }, known, title, shortTitle) {
  const help = `A regular expression for ${subject}. .* allows all, and ^$ none.`;
  const fieldsOf = () => /** @type {Field[]} */ ([
    known.user === undefined && ['user', 'User', { required: true }],
    known.vhost === undefined && vhostField(),
    hasExchange && known.exchange === undefined && ['exchange', 'Exchange', { required: true, value: 'amq.topic' }],
    ...patterns.map((name) => [name, PATTERN_TITLES[name], { value: known[name] ?? '.*', help: name === 'read' && help }]),
  ].filter(Boolean));
  return formButton(title, 'Save', fieldsOf, async (values) => {
    const { user, vhost, ...body } = { ...known, ...values };
    await put(`${route}/${path`${vhost}/${user}`}`, body);
    return { notice: `${kindTitle} of ${user} in ${vhost} saved` };
  }, shortTitle);
}

/**
 * @param {Kind} kind
 * @returns {Column<Permission>[]}
 */
function columnsOf(kind) {
  /** @param {Permission} row */
  const actions = (row) => {
    const { user, vhost, exchange } = row;
    const what = `${kind.title.toLowerCase()} of ${user} in ${vhost}${kind.hasExchange ? ` on ${exchange}` : ''}`;
    const pathOf = () => `${kind.route}/${path`${vhost}/${user}`}${kind.hasExchange ? path`/${exchange}` : ''}`;
    return element('span', { class: 'buttons' }, editButton(kind, row, `Edit ${what}`, 'Edit'), deletion(what, pathOf));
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
export const permissionButtons = (owner) => KINDS.map((kind) => editButton(kind, owner, `Set ${kind.title.toLowerCase()}`));

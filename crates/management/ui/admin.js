// What administrators keep: users and what they may, virtual hosts, policies, limits.

import { get, path, put, remove } from './api.js';
import { element, link } from './elements.js';
import { count } from './figures.js';
import { action, form, live } from './parts.js';
import { column, columns, list, number, readVhosts, table, vhostField } from './table.js';

const SECTIONS = {
  users: ['Users', usersParts],
  vhosts: ['Virtual hosts', vhostsParts],
  policies: ['Policies', policiesParts],
  limits: ['Limits', limitsParts],
};

export function adminPage(section = 'users') {
  const [title, parts] = SECTIONS[section] ?? SECTIONS.users;
  const links = Object.entries(SECTIONS).map(([name, [caption]]) => link(caption, 'admin', name));
  return { title, parts: [element('nav', { 'aria-label': 'Admin' }, links), ...parts()] };
}

/** The path is made when it is needed: there are names that have none. */
const deletion = (what, pathOf) =>
  action('Delete', `Delete ${what}`, `Delete ${what}?`, () => remove(pathOf()));

function usersParts() {
  const users = list('Users', 'users', [
    column('Name', 'name'),
    column('Tags', 'tags', (tags) => tags.join(', ') || 'none (AMQP access only)'),
    column('Limits', 'limits'),
    column('Actions', '', (_, { name }) => deletion(`user ${name}`, () => path`users/${name}`)),
  ]);
  const save = form('Add or update a user', 'Save', [
    ['name', 'Name', { required: true }],
    ['password', 'Password', { type: 'password', autocomplete: 'new-password', required: true }],
    ['tags', 'Tags', { placeholder: 'administrator, monitoring, policymaker, management' }],
  ], async ({ name, ...user }) => {
    await put(path`users/${name}`, user);
    return `User ${name} saved`;
  });
  return [users, save, live('Permissions', () => get('permissions'), permissionsTable), permissionsForm()];
}

function permissionsTable(all) {
  return table('Permissions', [
    ...columns('user', 'vhost', 'configure', 'write', 'read'),
    column('Actions', '', (_, { user, vhost }) =>
      deletion(`permissions of ${user} in ${vhost}`, () => path`permissions/${vhost}/${user}`)),
  ], all);
}

function permissionsForm() {
  return form('Set permissions', 'Save', [
    ['user', 'User', { required: true }],
    vhostField(),
    ['configure', 'Configure regexp', { value: '.*' }],
    ['write', 'Write regexp', { value: '.*' }],
    ['read', 'Read regexp', { value: '.*' }],
  ], async ({ user, vhost, ...patterns }) => {
    await put(path`permissions/${vhost}/${user}`, patterns);
    return `Permissions of ${user} in ${vhost} saved`;
  });
}

function vhostsParts() {
  const vhosts = list('Virtual hosts', 'vhosts', [
    ...columns('name', 'description', 'default_queue_type'),
    number('Messages', 'messages'),
    column('Actions', 'protected_from_deletion', (isProtected, { name }) => (isProtected ? 'protected from deletion'
      : deletion(`virtual host ${name} with all its queues and messages`, () => path`vhosts/${name}`))),
  ]);
  const add = form('Add a virtual host', 'Add', [
    ['name', 'Name', { required: true }],
    ['description', 'Description'],
    ['default_queue_type', 'Default queue type', { choices: ['classic', 'quorum'] }],
  ], async ({ name, ...vhost }) => {
    await put(path`vhosts/${name}`, vhost);
    await readVhosts();
    return `Virtual host ${name} saved. Grant users permissions to access it.`;
  });
  return [vhosts, add];
}

const POLICIES = { policies: 'Policies', 'operator-policies': 'Operator policies' };

function policiesParts() {
  const lists = Object.entries(POLICIES).map(([kind, title]) =>
    live(title, () => get(kind), (all) => policiesTable(kind, all)));
  const set = form('Set a policy', 'Save', [
    ['kind', 'Policy type', { choices: Object.entries(POLICIES) }],
    vhostField(),
    ['name', 'Name', { required: true }],
    ['pattern', 'Pattern', { required: true, placeholder: '^orders\\.' }],
    ['apply-to', 'Apply to', { choices: ['all', 'queues', 'classic_queues', 'quorum_queues', 'exchanges'] }],
    ['priority', 'Priority', { type: 'number', value: 0 }],
    ['definition', 'Definition (JSON)', { json: true, required: true, placeholder: '{"delivery-limit": 5}' }],
  ], async ({ kind, vhost, name, ...policy }) => {
    await put(`${kind}/${path`${vhost}/${name}`}`, policy);
    return `Policy ${name} saved`;
  });
  return [...lists, set];
}

function policiesTable(kind, all) {
  return table(POLICIES[kind], [
    ...columns('name', 'vhost', 'pattern', 'apply-to', 'priority', 'definition'),
    column('Actions', 'origin', (origin, { vhost, name }) => (origin === 'file' ? 'read-only (defined in a policy file)'
      : deletion(`policy ${name}`, () => `${kind}/${path`${vhost}/${name}`}`))),
  ], all);
}

const LIMITS = ['max-connections', 'max-channels', 'max-queues', 'max-consumers', 'max-unacked', 'max-message-size',
  'max-connection-rate', 'max-publish-rate', 'max-publish-bytes-rate', 'max-memory', 'max-disk'];
const LIMITED = { vhost: 'Virtual host', user: 'User' };

function limitsParts() {
  const lists = Object.keys(LIMITED).map((kind) =>
    live('Limits', () => get(`${kind}-limits`), (all) => limitsTable(kind, all)));
  const set = form('Set a limit', 'Save', [
    ['kind', 'Apply to', { choices: Object.entries(LIMITED) }],
    ['name', 'Name', { required: true }],
    ['limit', 'Limit', { choices: LIMITS }],
    ['value', 'Value', { type: 'number', required: true }],
  ], async ({ kind, name, limit, value }) => {
    await put(`${kind}-limits/${path`${name}/${limit}`}`, { value });
    return `Limit ${limit} of ${name} set to ${count(value)}`;
  });
  return [...lists, set];
}

function limitsTable(kind, all) {
  const limits = all.flatMap(({ value: values, [kind]: name }) =>
    Object.entries(values).map(([limit, value]) => ({ name, limit, value })));
  return table(`Limits by ${LIMITED[kind].toLowerCase()}`, [
    column(LIMITED[kind], 'name'),
    column('Limit', 'limit'),
    number('Value', 'value'),
    column('Actions', '', (_, { name, limit }) =>
      deletion(`${limit} of ${name}`, () => `${kind}-limits/${path`${name}/${limit}`}`)),
  ], limits);
}

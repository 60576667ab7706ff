// Users, and the page of all permissions.

/** @import { Column, Content, Field, Page, User } from '../types.js' */
import { Refusal, get, path, put, remove } from '../api.js';
import { formButton, requireNewName } from '../components/form-dialog.js';
import { badge, card, loaded } from '../components/layout.js';
import { permissionButtons, permissionLists } from '../components/permissions.js';
import { element, link } from '../elements.js';
import { action, facts, live } from '../parts.js';
import { list } from '../table.js';

/** @param {string[]} tags */
const tagsField = (tags) => /** @type {Field} */ (['tags', 'Tags', {
  value: tags.join(', '),
  help: 'Any of administrator, monitoring, policymaker and management, with commas between them. Without a tag, the user can only use AMQP.',
}]);

/**
 * @param {string} label
 * @param {Record<string, unknown>} options
 * @returns {Field[]}
 */
const passwordFields = (label, options) => [
  ['password', label, { type: 'password', autocomplete: 'new-password', ...options }],
  ['repeated', 'Repeat the password', { type: 'password', autocomplete: 'new-password' }],
];

/** @param {Record<string, string>} values */
function checkedPassword({ password, repeated }) {
  if (password !== repeated) {
    throw new Refusal(0, { reason: 'The passwords differ. Type the same one in both fields.' });
  }
  return password;
}

/** @param {string} tags */
const tagList = (tags) => tags.split(',').map((tag) => tag.trim()).filter(Boolean);

/**
 * @param {string[]} tags
 * @returns {Content}
 */
const tagBadges = (tags) => element('span', { class: 'badges' }, tags.length > 0 ? tags.map((tag) => badge(tag)) : 'none (AMQP access only)');

/** @returns {Page} */
export function usersPage() {
  /** @type {Column<User>[]} */
  const columns = [
    { title: 'Name', field: 'name', show: (name) => link(name, 'users', name) },
    { title: 'Tags', field: 'tags', show: tagBadges },
    { title: 'Limits', field: 'limits' },
  ];
  const deleteUsers = {
    caption: 'Delete',
    noun: 'user',
    warning: 'Their permissions are deleted too, and their connections are closed.',
    run: (/** @type {{name: string}} */ { name }) => remove(path`users/${name}`),
  };
  const add = formButton('Add a user', 'Add', () => [
    ['name', 'Name', { required: true }],
    ...passwordFields('Password', { help: 'Without one, the user can log in only with a TLS certificate.' }),
    tagsField([]),
  ], async (values) => {
    const { name, tags } = values;
    const password = checkedPassword(values);
    await requireNewName('users', 'user', name);
    await put(path`users/${name}`, { password, tags: tagList(tags) });
    return { notice: `User ${name} added. Set permissions to give access to a virtual host.`, next: `#/${path`users/${name}`}` };
  });
  return { title: 'Users', actions: [add], parts: [list('Users', 'users', columns, undefined, { bulk: [deleteUsers] })] };
}

/** @param {string} name */
function editUserButton(name) {
  const own = path`users/${name}`;
  return formButton(`Edit user ${name}`, 'Save', async () => [
    tagsField((await get(own)).tags),
    ...passwordFields('New password', { help: 'Leave it empty to keep the password.' }),
    ['removesPassword', 'Remove the password', { type: 'checkbox' }],
  ], async (values) => {
    const password = checkedPassword(values);
    if (password && values.removesPassword) {
      throw new Refusal(0, { reason: 'Either give a new password or remove it, not both.' });
    }
    // A request without credentials removes the password, so the current hash is sent back.
    const credentials = password || values.removesPassword ? { password } : await get(`${own}?columns=password_hash,hashing_algorithm`);
    await put(own, { ...credentials, tags: tagList(values.tags) });
    return { notice: `User ${name} saved` };
  }, 'Edit');
}

/**
 * @param {string} name
 * @returns {Page}
 */
export function userPage(name) {
  const own = path`users/${name}`;
  const details = (/** @type {User} */ user) =>
    facts({ Tags: tagBadges(user.tags), 'Has a password': user.password_hash !== '', Limits: user.limits });
  return {
    title: name,
    trail: [link('Users', 'users')],
    actions: [
      editUserButton(name),
      ...permissionButtons({ user: name }),
      action('Delete', `Delete user ${name}`, `Delete the user "${name}"?`, () => remove(own), '#/users'),
    ],
    parts: [loaded(`User ${name}`, () => get(own), (_, current) => [
      card('Details', live('Details', current, details)),
      ...permissionLists(`${own}/`),
    ])],
  };
}

/** @returns {Page} */
export const permissionsPage = () => ({ title: 'Permissions', actions: permissionButtons({}), parts: permissionLists('') });

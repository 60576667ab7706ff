// Users, and the page of all permissions.

/** @import { Column, Content, Field, Page, User } from '../types.js' */
import { Refusal, get, invalid, path, put, remove } from '../api.js';
import { editButton, formButton, requireNewName } from '../components/form-dialog.js';
import { badge, card, loaded } from '../components/layout.js';
import { permissionButtons, permissionLists } from '../components/permissions.js';
import { element, link } from '../elements.js';
import { withNames } from '../figures.js';
import { action, facts, live } from '../parts.js';
import { currentUser } from '../session.js';
import { list } from '../table.js';

/** What each tag allows. */
const TAGS = new Map([
  ['management', 'Uses this UI in its own virtual hosts.'],
  ['policymaker', 'Also sets policies, shovels and upstreams there.'],
  ['monitoring', 'Also sees all connections and the nodes.'],
  ['administrator', 'Manages everything. Without any tag, a user can only use AMQP.'],
]);
const TAG_FIELD = 'tag:';
const DELETION = 'Its permissions are deleted too, its connections are closed, and the shovels and upstreams that it has set stop working.';

/**
 * A checkbox for each known tag, and for each other one that the user has.
 * @param {string[]} tags
 * @returns {Field[]}
 */
const tagFields = (tags) => [...new Set([...TAGS.keys(), ...tags])]
  .map((tag) => [TAG_FIELD + tag, `Tag ${tag}`, { type: 'checkbox', checked: tags.includes(tag), help: TAGS.get(tag) }]);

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

/**
 * @param {string} name
 * @param {Record<string, unknown>} values
 */
function checkedTags(name, values) {
  const tags = Object.keys(values).filter((key) => key.startsWith(TAG_FIELD) && values[key]).map((key) => key.slice(TAG_FIELD.length));
  if (name.includes(':') && tags.some((tag) => TAGS.has(tag))) {
    throw invalid('A user with a colon in its name cannot log in over HTTP. Choose another name, or give it no tag.');
  }
  return tags;
}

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
    warning: `For each user: ${DELETION}`,
    async run(/** @type {{name: string}} */ { name }) {
      // The requests run side by side, so the broker could not tell that this one removes the last administrator.
      if (name === currentUser().name) {
        throw invalid('You are logged in as this user. Delete it on its own page.');
      }
      await remove(path`users/${name}`);
    },
  };
  const add = formButton('Add a user', 'Add', () => [
    ['name', 'Name', { required: true }],
    ...passwordFields('Password', { help: 'Without one, the user can log in only with a TLS certificate.' }),
    ...tagFields([]),
  ], async (values) => {
    const { name } = values;
    const [password, tags] = [checkedPassword(values), checkedTags(name, values)];
    await requireNewName('users', 'user', name);
    await put(path`users/${name}`, { password, tags });
    return { notice: withNames`User ${name} added. Add permissions to give access to a virtual host.`, next: `#/${path`users/${name}`}` };
  });
  return { title: 'Users', actions: [add], parts: [list('Users', 'users', columns, undefined, { bulk: [deleteUsers] })] };
}

/** @param {string} name */
function editUserButton(name) {
  const own = path`users/${name}`;
  /** @returns {Promise<User>} */
  const read = () => get(`${own}?columns=tags,password_hash,hashing_algorithm`);
  return editButton(`Edit user ${name}`, read, ({ tags }) => [
    ...tagFields(tags),
    ...passwordFields('New password', { help: 'Leave it empty to keep the password.' }),
    ['removesPassword', 'Remove the password', { type: 'checkbox' }],
  ], async (values, stored) => {
    const password = checkedPassword(values);
    if (password && values.removesPassword) {
      throw new Refusal(0, { reason: 'Either give a new password or remove it, not both.' });
    }
    // A request without credentials removes the password, so the current hash is sent back.
    const credentials = password || values.removesPassword ? { password } : stored;
    await put(own, { ...credentials, tags: checkedTags(name, values) });
    return { notice: withNames`User ${name} saved` };
  });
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
      action('Delete', `Delete user ${name}`, withNames`Delete the user "${name}"? ${DELETION}`, () => remove(own), '#/users'),
    ],
    parts: [loaded(`User ${name}`, () => get(own), (_, current) => [
      card('Details', live('Details', current, details)),
      ...permissionLists(`${own}/`),
    ])],
  };
}

/** @returns {Page} */
export const permissionsPage = () => ({ title: 'Permissions', actions: permissionButtons({}), parts: permissionLists('') });

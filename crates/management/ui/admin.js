// What administrators keep: virtual hosts, limits.

import { get, invalid, path, put, remove } from './api.js';
import { editButton, formButton, requireNewName } from './components/form-dialog.js';
import { usageMeter } from './components/layout.js';
import { element, link } from './elements.js';
import { count, text, withNames } from './figures.js';
import { action, live, typedAmount } from './parts.js';
import { may } from './session.js';
import { column, columns, list, number, table } from './table.js';
import { writeAmount } from './values.js';
import { inChosenVhost, readVhosts, vhostField } from './vhosts.js';

/** The path is made when it is needed: there are names that have none. */
export const deletion = (what, pathOf) =>
  action('Delete', `Delete ${what}`, `Delete ${what}?`, () => remove(pathOf()));

/** The choices for a virtual host's default queue type. */
export const QUEUE_TYPES = [['', 'the broker’s default'], 'classic', 'quorum', 'stream'];

export function vhostsPage() {
  const vhosts = list('Virtual hosts', 'vhosts', [
    column('Name', 'name', (name) => (may('administrator') ? link(name, 'vhosts', name) : text(name))),
    ...columns('description', 'default_queue_type'),
    number('Messages', 'messages'),
    { ...column('Memory', 'usage.memory', (usage) => usageMeter('Memory', usage)), isUnsorted: true },
    { ...column('Disk', 'usage.disk', (usage) => usageMeter('Disk', usage)), isUnsorted: true },
  ]);
  const add = formButton('Add a virtual host', 'Add', () => [
    ['name', 'Name', { required: true }],
    ['description', 'Description'],
    ['default_queue_type', 'Default queue type', { choices: QUEUE_TYPES }],
  ], async ({ name, description, default_queue_type: type }) => {
    await requireNewName('vhosts', 'virtual host', name);
    await put(path`vhosts/${name}`, { description, default_queue_type: type || undefined });
    await readVhosts();
    return { notice: `Virtual host ${name} saved. Grant users permissions to access it.` };
  });
  return { title: 'Virtual hosts', actions: may('administrator') ? [add] : [], parts: [vhosts] };
}

const USER_LIMITS = ['max-connections', 'max-channels', 'max-queues', 'max-consumers', 'max-unacked', 'max-message-size',
  'max-connection-rate', 'max-publish-rate', 'max-publish-bytes-rate'];
const LIMITS = { vhost: [...USER_LIMITS, 'max-memory', 'max-disk'], user: USER_LIMITS };
const LIMITED = { vhost: 'Virtual host', user: 'User' };
const VALUE_HELP = 'A whole number. Limits in bytes also take a size such as 100MiB. Rates are per second.';

const unitOf = (limit) => (/size|bytes|memory|disk/.test(limit) ? 'bytes' : undefined);
const limitPath = (kind, { name, limit }) => `${kind}-limits/${path`${name}/${limit}`}`;
const readLimit = async (kind, { name, limit }) => (await get(`${kind}-limits`)).find((row) => row[kind] === name)?.value[limit];

function limitText(value, { limit }) {
  const amount = unitOf(limit) ? writeAmount(value, 'bytes') : count(value);
  return value < 0 ? 'no limit' : amount + (limit.endsWith('-rate') ? '/s' : '');
}

async function saveLimit(kind, row, typed) {
  const value = typedAmount('Value', typed, unitOf(row.limit));
  await put(limitPath(kind, row), { value });
  return { notice: withNames`Limit ${row.limit} of ${row.name} set to ${limitText(value, row)}` };
}

const addLimit = (kind) => formButton(`Limit a ${LIMITED[kind].toLowerCase()}`, 'Add', () => [
  kind === 'vhost' ? ['name', ...vhostField().slice(1)] : ['name', 'User', { required: true }],
  ['limit', 'Limit', { choices: LIMITS[kind] }],
  ['value', 'Value', { required: true, help: VALUE_HELP }],
], async ({ value, ...row }) => {
  if (await readLimit(kind, row) !== undefined) {
    throw invalid(withNames`"${row.name}" has the limit ${row.limit} already. Edit it in the list.`);
  }
  return saveLimit(kind, row, value);
});

export function limitsPage() {
  const kinds = may('administrator') ? ['vhost', 'user'] : ['vhost'];
  const lists = kinds.map((kind) => live('Limits', () => get(`${kind}-limits`), (all) => limitsTable(kind, inChosenVhost(all))));
  return { title: 'Limits', actions: may('administrator') ? kinds.map(addLimit) : [], parts: lists };
}

function limitsTable(kind, all) {
  const limits = all.flatMap(({ value: values, [kind]: name }) =>
    Object.entries(values).map(([limit, value]) => ({ name, limit, value })));
  const buttons = (_, row) => {
    const what = withNames`${row.limit} of ${row.name}`;
    const fields = (value) => [['value', 'Value', { required: true, value: writeAmount(value, unitOf(row.limit)), help: VALUE_HELP }]];
    return element('span', { class: 'buttons' },
      editButton(`Edit ${what}`, () => readLimit(kind, row), fields, ({ value }) => saveLimit(kind, row, value)),
      deletion(what, () => limitPath(kind, row)));
  };
  return table(`Limits by ${LIMITED[kind].toLowerCase()}`, [
    column(LIMITED[kind], 'name'),
    column('Limit', 'limit'),
    number('Value', 'value', limitText),
    ...(may('administrator') ? [column('Actions', '', buttons)] : []),
  ], limits);
}

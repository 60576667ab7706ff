// What administrators keep: virtual hosts, limits.

import { get, path, put, remove } from './api.js';
import { formButton } from './components/form-dialog.js';
import { usageMeter } from './components/layout.js';
import { link } from './elements.js';
import { count } from './figures.js';
import { action, form, live } from './parts.js';
import { may } from './session.js';
import { column, columns, list, number, table } from './table.js';
import { inChosenVhost, readVhosts } from './vhosts.js';

/** The path is made when it is needed: there are names that have none. */
export const deletion = (what, pathOf) =>
  action('Delete', `Delete ${what}`, `Delete ${what}?`, () => remove(pathOf()));

export function vhostsPage() {
  const vhosts = list('Virtual hosts', 'vhosts', [
    column('Name', 'name', (name) => (may('administrator') ? link(name, 'vhosts', name) : name)),
    ...columns('description', 'default_queue_type'),
    number('Messages', 'messages'),
    { ...column('Memory', 'usage.memory', (usage) => usageMeter('Memory', usage)), isUnsorted: true },
    { ...column('Disk', 'usage.disk', (usage) => usageMeter('Disk', usage)), isUnsorted: true },
  ]);
  const add = formButton('Add a virtual host', 'Add', () => [
    ['name', 'Name', { required: true }],
    ['description', 'Description'],
    ['default_queue_type', 'Default queue type', { choices: ['classic', 'quorum', 'stream'] }],
  ], async ({ name, ...vhost }) => {
    await put(path`vhosts/${name}`, vhost);
    await readVhosts();
    return { notice: `Virtual host ${name} saved. Grant users permissions to access it.` };
  });
  return { title: 'Virtual hosts', actions: may('administrator') ? [add] : [], parts: [vhosts] };
}

const LIMITS = ['max-connections', 'max-channels', 'max-queues', 'max-consumers', 'max-unacked', 'max-message-size',
  'max-connection-rate', 'max-publish-rate', 'max-publish-bytes-rate', 'max-memory', 'max-disk'];
const LIMITED = { vhost: 'Virtual host', user: 'User' };

export function limitsPage() {
  const lists = Object.keys(LIMITED).filter((kind) => kind === 'vhost' || may('administrator')).map((kind) =>
    live('Limits', () => get(`${kind}-limits`), (all) => limitsTable(kind, inChosenVhost(all))));
  const set = form('Set a limit', 'Save', [
    ['kind', 'Apply to', { choices: Object.entries(LIMITED) }],
    ['name', 'Name', { required: true }],
    ['limit', 'Limit', { choices: LIMITS }],
    ['value', 'Value', { type: 'number', required: true }],
  ], async ({ kind, name, limit, value }) => {
    await put(`${kind}-limits/${path`${name}/${limit}`}`, { value });
    return `Limit ${limit} of ${name} set to ${count(value)}`;
  });
  return { title: 'Limits', parts: may('administrator') ? [...lists, set] : lists };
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

// Bindings of queues and exchanges: shown, added and taken away.

import { path, post, remove } from './api.js';
import { link } from './elements.js';
import { withNames } from './figures.js';
import { action, form } from './parts.js';
import { mayAnywhere } from './permissions.js';
import { column, columns, list } from './table.js';

const bindingPath = ({ vhost, source, destination_type: kind, destination }) =>
  path`bindings/${vhost}/e/${source}/${kind[0]}/${destination}`;

export const exchangeLink = (name, { vhost }) => link(name || '(default)', 'exchanges', vhost, name);

/** A binding needs the read permission on its source, and the write permission on its destination. */
export const mayBindFrom = (access) => access.includes('read') && mayAnywhere('write');
export const mayBindTo = (access) => access.includes('write') && mayAnywhere('read');

export function bindingsList(caption, from, mayUnbind) {
  return list(caption, from, [
    column('From exchange', 'source', exchangeLink),
    ...columns('routing_key', 'arguments'),
    column('To', 'destination', (name, binding) => (binding.destination_type === 'queue'
      ? link(name, 'queues', binding.vhost, name) : exchangeLink(name, binding))),
    ...(mayUnbind ? [column('Actions', '', (_, binding) => unbind(binding.properties_key, binding))] : []),
  ]);
}

function unbind(name, binding) {
  const { source, routing_key: key, destination } = binding;
  const which = withNames`${destination} from ${source} with routing key "${key}"`;
  // A browser would take these keys for steps between folders, so the API also knows them with a tilde.
  const segment = ['.', '..'].includes(name) ? `${name}~` : name;
  return source === '' ? 'default binding'
    : action('Unbind', `Unbind ${which}`, `Unbind ${which}?`, () => remove(bindingPath(binding) + path`/${segment}`));
}

/** A form for a binding of which one end is known; it asks for the other. */
export function bindForm(title, known) {
  const other = known.destination === undefined
    ? [['destination_type', 'To', { choices: ['queue', 'exchange'] }], ['destination', 'Name', { required: true }]]
    : [['source', 'Exchange', { required: true }]];
  return form(title, 'Bind', [
    ...other,
    ['routing_key', 'Routing key'],
    ['arguments', 'Arguments (JSON)', { json: true, placeholder: '{"x-match": "all"}' }],
  ], async ({ routing_key, arguments: given, ...end }) => {
    await post(bindingPath({ ...known, ...end }), { routing_key, arguments: given });
    return 'Binding added';
  });
}

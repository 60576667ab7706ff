// Exchanges: the list, and one of them with its bindings.

import { get, path, post, put, remove } from './api.js';
import { bindForm, bindingsTable, exchangeLink } from './bindings.js';
import { element, link } from './elements.js';
import { publishForm } from './messages.js';
import { action, facts, fields, form, live } from './parts.js';
import { column, columns, list, traffic, vhostField } from './table.js';

const TYPES = ['direct', 'fanout', 'topic', 'headers', 'x-consistent-hash', 'x-local-random', 'x-modulus-hash',
  'x-random', 'x-recent-history'];

export function exchangesPage() {
  const exchanges = list('Exchanges', 'exchanges', [
    column('Name', 'name', exchangeLink),
    ...columns('vhost', 'type', 'durable', 'policy'),
    traffic('In', 'publish_in'),
    traffic('Out', 'publish_out'),
  ], (vhost) => path`exchanges/${vhost}`);
  const declare = form('Declare an exchange', 'Declare', [
    vhostField(),
    ['name', 'Name', { required: true }],
    ['type', 'Type', { choices: TYPES }],
    ['durable', 'Durable', { type: 'checkbox', checked: true }],
    ['auto_delete', 'Auto delete (after the last binding is removed)', { type: 'checkbox' }],
    ['internal', 'Internal', { type: 'checkbox' }],
    ['arguments', 'Arguments (JSON)', { json: true, placeholder: '{"alternate-exchange": "unrouted"}' }],
  ], async ({ vhost, name, ...declaration }) => {
    await put(path`exchanges/${vhost}/${name}`, declaration);
    return link(`Exchange ${name} declared`, 'exchanges', vhost, name);
  });
  return { title: 'Exchanges', parts: [exchanges, declare] };
}

export function exchangePage(vhost, name) {
  const own = path`exchanges/${vhost}/${name}`;
  const bindings = (end, caption) =>
    live(caption, () => get(`${own}/bindings/${end}`), (found) => bindingsTable(caption, found));
  const changes = name === '' ? ['The default exchange is bound to every queue by name and cannot be changed.'] : [
    bindings('source', 'Bindings from this exchange'),
    bindings('destination', 'Bindings to this exchange'),
    bindForm('Add a binding from this exchange', { vhost, source: name }),
    action('Delete', `Delete exchange ${name}`,
      `Delete the exchange "${name}" in "${vhost}" with all its bindings?`, () => remove(own), '#/exchanges'),
  ];
  return {
    title: `Exchange ${name || '(default)'} in ${vhost}`,
    parts: [
      live('Exchange', () => get(own), (exchange) =>
        facts(fields(exchange, 'type', 'durable', 'auto_delete', 'internal', 'policy', 'arguments'))),
      publishForm(vhost, name),
      routeForm(own),
      ...changes,
    ],
  };
}

function routeForm(own) {
  return form('Test routing', 'Test', [
    ['routing_key', 'Routing key'],
    ['headers', 'Headers (JSON)', { json: true }],
  ], async (message) => {
    const { queues } = await post(`${own}/route`, message);
    return queues.length === 0 ? 'The message would not be routed to any queue'
      : element('ul', {}, queues.map(({ queue, why }) => element('li', {}, `${queue}: ${why}`)));
  });
}

// Exchanges: the list, and one of them with its bindings.

import { get, path, post, put, remove } from './api.js';
import { bindForm, bindingsList, exchangeLink, mayBindFrom, mayBindTo } from './bindings.js';
import { exchangeBadges } from './components/badges.js';
import { formButton, requireNewName } from './components/form-dialog.js';
import { exchangeChart, historyQuery } from './components/history.js';
import { card, loaded } from './components/layout.js';
import { delayedMessages } from './components/message-browser.js';
import { element, link, show } from './elements.js';
import { withNames } from './figures.js';
import { publishForm } from './messages.js';
import { action, bareForm, facts, fields, live } from './parts.js';
import { accessReader, mayAnywhere } from './permissions.js';
import { column, columns, list, number, table, traffic } from './table.js';
import { vhostField } from './vhosts.js';

/** These exchanges cannot be deleted. */
const isBuiltIn = ({ name }) => name === '' || name.startsWith('amq.');

export function exchangesPage() {
  const exchanges = list('Exchanges', 'exchanges', [
    column('Name', 'name', exchangeLink),
    column('Virtual host', 'vhost'),
    column('Type', 'type'),
    { ...column('Features', '', (_, exchange) => exchangeBadges(exchange)),
      needs: ['durable', 'auto_delete', 'internal', 'arguments', 'policy'] },
    { ...column('Declared by', 'user_who_performed_action'), isOptional: true },
    { ...number('Delayed', 'messages_delayed'), isOptional: true },
    traffic('In', 'publish_in'),
    traffic('Out', 'publish_out'),
  ], (vhost) => path`exchanges/${vhost}`, { bulk: mayAnywhere('configure') && [{
    caption: 'Delete', noun: 'exchange', warning: 'Their bindings and their delayed messages are deleted too.',
    appliesTo: (exchange) => !isBuiltIn(exchange),
    run: ({ vhost, name }) => remove(path`exchanges/${vhost}/${name}`),
  }] });
  const types = async () => (await get('overview?columns=exchange_types')).exchange_types.map(({ name }) => name);
  const declare = formButton('Declare an exchange', 'Declare', async () => [
    vhostField(),
    ['name', 'Name', { required: true }],
    ['type', 'Type', { choices: await types(), value: 'direct' }],
    ['durable', 'Durable', { type: 'checkbox', checked: true }],
    ['auto_delete', 'Auto delete (after the last binding is removed)', { type: 'checkbox' }],
    ['internal', 'Internal', { type: 'checkbox' }],
    ['arguments', 'Arguments (JSON)', { json: true, placeholder: '{"alternate-exchange": "unrouted"}' }],
  ], async ({ vhost, name, ...declaration }) => {
    await requireNewName(path`exchanges/${vhost}`, 'exchange', name);
    await put(path`exchanges/${vhost}/${name}`, declaration);
    return { notice: `Exchange ${name} declared`, next: `#/${path`exchanges/${vhost}/${name}`}` };
  });
  return { title: 'Exchanges', actions: [mayAnywhere('configure') && declare], parts: [exchanges] };
}

export function exchangePage(vhost, name) {
  const own = path`exchanges/${vhost}/${name}`;
  const bindings = (end, caption, mayUnbind) => bindingsList(caption, `${own}/bindings/${end}`, mayUnbind);
  const note = 'The default exchange is bound to every queue by name and cannot be changed.';
  const changes = (access) => (name === '' ? [card('Bindings', note)] : [
    bindings('source', 'Bindings from this exchange', mayBindFrom(access)),
    bindings('destination', 'Bindings to this exchange', mayBindTo(access)),
    ...(mayBindFrom(access) ? [bindForm('Add a binding from this exchange', { vhost, source: name })] : []),
  ]);
  const actions = element('div', { class: 'buttons' });
  const readAccess = accessReader({ vhost, exchange: name || 'amq.default' });
  async function read() {
    const access = await readAccess();
    show(actions, !isBuiltIn({ name }) && access.includes('configure') && action('Delete', `Delete exchange ${name}`,
      withNames`Delete the exchange "${name}" in "${vhost}" with all its bindings?`, () => remove(own), '#/exchanges'));
    return { ...await get(`${own}?${historyQuery('msg_rates')}`), access };
  }
  return {
    title: name || '(default)',
    trail: [link('Exchanges', 'exchanges'), vhost],
    actions: [actions],
    parts: [loaded(`Exchange ${name}`, read, ({ type, internal, access }, current) => [
      card('Details', live('Exchange', current, (exchange) => facts({
        Features: exchangeBadges(exchange),
        ...fields(exchange, 'type', 'arguments', 'messages_delayed'),
        'Declared by': exchange.user_who_performed_action,
        'Unroutable messages': element('a', { href: `#/search?${new URLSearchParams({ vhost, exchange: name || 'amq.default' })}` }, 'List the latest'),
      }))),
      exchangeChart(current),
      ...(type === 'x-delayed-message' && access.includes('read') ? [delayedMessages(vhost, name)] : []),
      card('Test routing', routeForm(own, vhost)),
      ...(!internal && access.includes('write') ? [publishForm(vhost, name)] : []),
      ...changes(access),
    ])],
  };
}

function routeForm(own, vhost) {
  return bareForm('Test', [
    ['routing_key', 'Routing key'],
    ['headers', 'Headers (JSON)', { json: true }],
  ], async (message) => {
    const { queues } = await post(`${own}/route`, message);
    return queues.length === 0 ? 'The message would not be routed to any queue'
      : table('The message would reach these queues',
        [column('Queue', 'queue', (queue) => link(queue, 'queues', vhost, queue)), column('Route', 'why')], queues);
  });
}

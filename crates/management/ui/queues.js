// Queues: the list, and one of them with what limits it, its settings, and what can be done with it.

import { get, path, put, remove } from './api.js';
import { bindForm, bindingsTable } from './bindings.js';
import { element, link } from './elements.js';
import { bytes, count, duration, rate, time } from './figures.js';
import { getForm, moveForm, peekForm, publishForm, redriveForm } from './messages.js';
import { action, facts, fields, form, live, state } from './parts.js';
import { column, columns, list, number, table, traffic, vhostField } from './table.js';

export function queuesPage() {
  const queues = list('Queues', 'queues', [
    column('Name', 'name', (name, { vhost }) => link(name, 'queues', vhost, name)),
    ...columns('vhost', 'type', 'policy'),
    column('State', 'state', state),
    number('Ready', 'messages_ready'),
    number('Unacknowledged', 'messages_unacknowledged'),
    number('Total', 'messages'),
    number('Consumers', 'consumers'),
    traffic('In', 'publish'),
    traffic('Out', 'deliver_get'),
    traffic('Acknowledged', 'ack'),
  ], (vhost) => path`queues/${vhost}`);
  const declare = form('Declare a queue', 'Declare', [
    vhostField(),
    ['name', 'Name', { required: true }],
    ['type', 'Type', {
      choices: [['quorum', 'quorum: survives crashes and node failures'], ['classic', 'classic: on one node']],
    }],
    ['durable', 'Durable', { type: 'checkbox', checked: true }],
    ['auto_delete', 'Auto delete (after the last consumer is gone)', { type: 'checkbox' }],
    ['given', 'Arguments (JSON)', { json: true, placeholder: '{"x-delivery-limit": 5}' }],
  ], async ({ vhost, name, type, given, ...declaration }) => {
    await put(path`queues/${vhost}/${name}`, { ...declaration, arguments: { 'x-queue-type': type, ...given } });
    return link(`Queue ${name} declared`, 'queues', vhost, name);
  });
  return { title: 'Queues', parts: [queues, declare] };
}

export function queuePage(vhost, name) {
  const own = path`queues/${vhost}/${name}`;
  const where = `the queue "${name}" in "${vhost}"`;
  return {
    title: `Queue ${name} in ${vhost}`,
    parts: [
      live('Diagnosis', () => get(`${own}/why`), why),
      live('Queue', () => get(own), details),
      publishForm(vhost, '', name),
      peekForm(own),
      getForm(own),
      moveForm(own),
      redriveForm(own),
      bindForm('Add a binding to this queue', { vhost, destination_type: 'queue', destination: name }),
      action('Purge', `Purge queue ${name}`, `Delete all ready messages from ${where}?`,
        () => remove(`${own}/contents`)),
      action('Delete', `Delete queue ${name}`, `Delete ${where} with all its messages?`, () => remove(own), '#/queues'),
      live('Bindings', () => get(`${own}/bindings`), (found) => bindingsTable('Bindings', found)),
      live('Settings', () => get(`${own}/settings`), settings),
      live('Incidents', () => get(`${path`incidents/${vhost}/${name}`}?page=1&page_size=20`), incidents),
    ],
  };
}

/** Verdicts under which messages go their way. */
const FINE = ['idle', 'unused', 'keeping_up', 'consumers_have_room'];

function why({ verdict, text, next }) {
  return element('div', { class: FINE.includes(verdict) ? 'why' : 'why held' },
    element('strong', {}, text), next && element('p', {}, `Next step: ${next}`));
}

function details(queue) {
  const perSecond = (key) => rate(queue.message_stats?.[`${key}_details`]?.rate);
  return [
    facts({
      Ready: count(queue.messages_ready),
      Unacknowledged: count(queue.messages_unacknowledged),
      Total: count(queue.messages),
      Size: bytes(queue.message_bytes),
      'In memory': bytes(queue.memory),
      In: perSecond('publish'),
      Out: perSecond('deliver_get'),
      Acknowledged: perSecond('ack'),
      Redelivered: perSecond('redeliver'),
    }),
    facts({
      State: state(queue.state),
      Members: queue.members?.join(', '),
      ...fields(queue, 'type', 'node', 'leader', 'durable', 'auto_delete', 'exclusive', 'policy', 'operator_policy',
        'arguments'),
    }),
    table('Consumers', [
      column('Tag', 'consumer_tag'),
      column('Connection', 'channel_details.connection_name', (name) => link(name, 'connections', name)),
      ...columns('active', 'ack_required'),
      number('Prefetch', 'prefetch_count'),
      number('Consumer timeout', 'consumer_timeout', duration),
    ], queue.consumer_details),
  ];
}

/** What somebody chose comes first; what nobody did and is off is left out. */
function settings({ settings: all }) {
  const isDefault = ({ origin }) => origin === 'default';
  const held = all.filter((setting) => !isDefault(setting) || setting.value !== null);
  held.sort((one, other) => isDefault(one) - isDefault(other));
  return table('Effective settings',
    [column('Setting', 'key'), column('Value', 'value'), column('Source', 'origin')], held);
}

const incidents = ({ items }) =>
  table('Incidents', [column('Time', 'time', time), column('Kind', 'kind'), column('Details', 'text')], items);

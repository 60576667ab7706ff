// Connections and channels: lists of both, and one connection with what holds its publishers.

import { get, path } from './api.js';
import { CLOSE_CONNECTIONS, closeConnectionButton } from './components/close-connection.js';
import { dataChart, historyQuery } from './components/history.js';
import { card, loaded } from './components/layout.js';
import { element, link } from './elements.js';
import { byteRate, bytes, time } from './figures.js';
import { facts, fields, live, state } from './parts.js';
import { column, columns, list, number, table, traffic } from './table.js';

export function connectionsPage() {
  const connections = list('Connections', 'connections', [
    column('Name', 'name', (name) => link(name, 'connections', name)),
    column('Client', 'user_provided_name'),
    column('Virtual host', 'vhost'),
    column('User', 'user'),
    ...[column('TLS', 'ssl'), column('Node', 'node'), column('Library', 'client_properties.product'),
      column('Connected at', 'connected_at', time), number('Heartbeat (s)', 'timeout'),
    ].map((optional) => ({ ...optional, isOptional: true })),
    column('State', 'state', state),
    number('Channels', 'channels'),
    number('From client', 'recv_oct_details.rate', byteRate),
    number('To client', 'send_oct_details.rate', byteRate),
  ], (vhost) => path`vhosts/${vhost}/connections`,
  { filters: [['state=flow', 'Flow-controlled'], ['state=blocked', 'Blocked']], bulk: [CLOSE_CONNECTIONS] });
  return { title: 'Connections', parts: [connections] };
}

const CHANNEL_COLUMNS = [
  column('Channel', 'name', (name) => link(name, 'channels', name)),
  column('User', 'user'),
  ...[column('Virtual host', 'vhost'), ...columns('node', 'confirm', 'transactional')]
    .map((optional) => ({ ...optional, isOptional: true })),
  column('State', 'state', state),
  { ...number('Prefetch', 'prefetch_count'), isOptional: true },
  number('Consumers', 'consumer_count'),
  number('Unacked', 'messages_unacknowledged'),
  number('Unconfirmed', 'messages_unconfirmed'),
  traffic('In', 'publish'),
  traffic('Out', 'deliver_get'),
  { ...traffic('Acks', 'ack'), isOptional: true },
];

export function channelsPage() {
  const channels = list('Channels', 'channels', CHANNEL_COLUMNS, (vhost) => path`vhosts/${vhost}/channels`,
    { filters: [['state=flow', 'Blocked']] });
  return { title: 'Channels', parts: [channels] };
}

export function connectionPage(name) {
  const own = path`connections/${name}`;
  return {
    title: name,
    trail: [link('Connections', 'connections')],
    actions: [closeConnectionButton(name, '#/connections')],
    parts: [loaded(`Connection ${name}`, () => get(`${own}?${historyQuery('data_rates')}`), (_, current) => [
      live('Channels', () => readChannels(own), channelsWithWhy),
      dataChart(current),
      card('Details', live('Connection', current, details)),
    ])],
  };
}

/** Publishers of one connection that are asked about, the held ones first: it may have thousands. */
const PUBLISHERS_MAX = 10;

async function readChannels(connection) {
  const channels = await get(`${connection}/channels`);
  const isFree = ({ state }) => state === 'running';
  const publishers = channels.filter((channel) => channel.message_stats?.publish > 0)
    .sort((one, other) => isFree(one) - isFree(other)).slice(0, PUBLISHERS_MAX);
  const whys = publishers.map(({ name }) => get(path`publishers/${name}/why`)
    .catch(({ message }) => ({ name, state: 'unknown', text: message, reasons: [] })));
  return { channels, whys: await Promise.all(whys) };
}

function channelsWithWhy({ channels, whys }) {
  const held = whys.map((why) => element('div', { class: ['held', 'unknown'].includes(why.state) || why.reasons.length > 0 ? 'why held' : 'why' },
    element('strong', {}, `Publisher ${why.name}: ${why.hold?.stage === 'rejecting' ? 'refused' : why.state.replace('held', 'blocked')}`),
    element('p', {}, why.text),
    element('ul', {}, why.reasons.map(({ text }) => element('li', {}, text)))));
  return [...held, table('Channels', CHANNEL_COLUMNS.filter(({ isOptional }) => !isOptional), channels)];
}

function details(connection) {
  const { capabilities, ...properties } = connection.client_properties ?? {};
  const supported = Object.keys(capabilities ?? {}).filter((name) => capabilities[name] === true);
  return [
    facts({
      State: state(connection.state),
      Client: connection.user_provided_name,
      'Connected at': time(connection.connected_at),
      Received: bytes(connection.recv_oct),
      Sent: bytes(connection.send_oct),
      'Virtual host': connection.vhost,
      TLS: connection.ssl_protocol ?? connection.ssl,
      'Heartbeat (s)': connection.timeout,
      ...fields(connection, 'user', 'node', 'auth_mechanism', 'frame_max'),
    }),
    element('h2', {}, 'Client properties'),
    facts(properties),
    facts({ capabilities: supported.join(', ') }),
  ];
}

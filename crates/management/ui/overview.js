// The overview: what the broker holds and does, its nodes and where they listen.

import { get } from './api.js';
import { element, shape } from './elements.js';
import { bytes, count, duration, rate } from './figures.js';
import { facts, fields, live } from './parts.js';
import { column, columns, table } from './table.js';

export function overviewPage() {
  const parts = [live('Totals', () => get('overview'), totals), live('Nodes', () => get('nodes'), nodes)];
  return { title: 'Overview', parts };
}

function totals({ object_totals: objects, queue_totals: messages, message_stats: traffic, ...broker }) {
  const perSecond = (key) => traffic[`${key}_details`]?.rate;
  const rates = {
    Published: perSecond('publish'),
    Delivered: perSecond('deliver_get'),
    Acknowledged: perSecond('ack'),
  };
  return [
    facts({
      Cluster: broker.cluster_name,
      Version: `${broker.product_name} ${broker.product_version}`,
      'Compatible with': `RabbitMQ ${broker.rabbitmq_version}`,
    }),
    facts({
      Ready: count(messages.messages_ready ?? 0),
      Unacknowledged: count(messages.messages_unacknowledged ?? 0),
      'Total messages': count(messages.messages ?? 0),
      ...fields(objects, 'queues', 'consumers', 'connections', 'channels', 'exchanges'),
    }),
    element('h2', {}, 'Message rates'),
    chart(rates),
    broker.listeners && table('Listeners', columns('protocol', 'ip_address', 'port', 'node'), broker.listeners),
  ];
}

/** Rates as they were polled, the oldest first: ten minutes of them, drawn as a minute at least. */
const samples = [];
const [SAMPLES_MIN, SAMPLES_MAX] = [12, 120];
const [WIDTH, HEIGHT] = [600, 120];

/** A line for each rate over time. */
function chart(rates) {
  samples.push(Object.values(rates).map((perSecond) => perSecond ?? 0));
  samples.splice(0, samples.length - SAMPLES_MAX);
  const top = Math.max(1, ...samples.flat());
  const step = WIDTH / (Math.max(samples.length, SAMPLES_MIN) - 1);
  const points = (line) => samples.map((sample, index) => {
    const x = WIDTH - (samples.length - 1 - index) * step;
    return `${x.toFixed(1)},${(HEIGHT - (sample[line] / top) * HEIGHT).toFixed(1)}`;
  }).join(' ');
  const names = Object.keys(rates);
  const label = `Rates sampled while this page was open; scale up to ${rate(top)}`;
  return element('figure', {},
    shape('svg', {
      viewBox: `0 -2 ${WIDTH} ${HEIGHT + 4}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': label,
    }, names.map((_, line) => shape('polyline', { class: `line-${line}`, points: points(line) }))),
    element('figcaption', {}, names.map((name, line) =>
      element('strong', { class: `line-${line}` }, `${name} ${rate(rates[name])}`)), label));
}

function nodes(all) {
  return table('Nodes', [
    column('Name', 'name'),
    column('State', 'running', nodeState),
    column('Memory', 'mem_used', (used, { mem_limit: limit }) => element('span', {},
      element('meter', { max: limit ?? 1, value: used ?? 0, 'aria-label': 'Memory used, relative to the limit' }),
      ` ${bytes(used)} of ${bytes(limit)}`)),
    column('Disk free', 'disk_free', (free, node) => `${bytes(free)}, alarm below ${bytes(node.disk_free_limit)}`),
    column('File descriptors', 'fd_used', (used, node) => `${count(used)} of ${count(node.fd_total)}`),
    column('Uptime', 'uptime', duration),
  ], all);
}

function nodeState(isRunning, node) {
  const alarms = [!isRunning && 'not running', node.mem_alarm && 'memory alarm: publishers blocked',
    node.disk_free_alarm && 'disk alarm: publishers blocked',
    node.usage?.store.reached && 'store limit reached: publishers blocked',
    node.usage?.temp.reached && 'temporary limit reached: publishers blocked'].filter(Boolean);
  return alarms.length > 0 ? element('strong', { class: 'bad' }, alarms.join(', ')) : 'running, no alarms';
}

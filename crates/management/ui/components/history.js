// The charts of each kind of object, made from the samples that the broker keeps.

/**
 * @import { LivePart, Queue, Rate } from '../types.js'
 * @import { ChartData, Unit } from './chart.js'
 */
import { element } from '../elements.js';
import { byteRate, bytes, count, diskThreshold, rate } from '../figures.js';
import { moveOn } from '../parts.js';
import { chosen, setPreference } from '../session.js';
import { chart } from './chart.js';
import { group, select } from './layout.js';

/**
 * @typedef {() => Promise<any>} Source Returns the object, read with `historyQuery`.
 * @typedef {[label: string, field: string]} Line The field is a dotted path, without `_details`.
 */

/** Captions by length in seconds. */
const RANGES = new Map([['60', 'Last minute'], ['600', 'Last 10 minutes'], ['3600', 'Last hour']]);
const rangeSeconds = () => Number(chosen('range', RANGES, '600'));
const stepSeconds = () => (rangeSeconds() > 600 ? 30 : 5);

/**
 * Returns the query string that requests samples for the chosen range.
 * @param {('lengths' | 'msg_rates' | 'data_rates' | 'node_stats')[]} kinds
 */
export function historyQuery(...kinds) {
  const age = rangeSeconds();
  return kinds.map((kind) => `${kind}_age=${age}&${kind}_incr=${stepSeconds()}`).join('&');
}

const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const DECIMAL_STEPS = Array.from({ length: 13 }, (_, power) => [1, 2, 5].map((step) => step * 10 ** power)).flat();
const BINARY_STEPS = Array.from({ length: 51 }, (_, power) => 2 ** power);

/** @type {(name: string) => Unit} */
const amountOf = (name) => ({ name, format: count, formatTick: COMPACT.format, steps: DECIMAL_STEPS });
/** @type {(name: string) => Unit} */
const rateOf = (name) =>
  ({ name: `${name} per second`, format: rate, formatTick: COMPACT.format, steps: [0.2, 0.5, ...DECIMAL_STEPS] });
/** @type {Unit} */
const BYTES = { name: 'bytes', format: bytes, formatTick: bytes, steps: BINARY_STEPS };
/** @type {Unit} */
const BYTE_RATE = { ...BYTES, name: 'bytes per second', format: byteRate, formatTick: byteRate };

/**
 * Returns a field's samples as pairs of time in seconds and value, oldest first.
 * @param {any} object
 * @param {string} field
 * @returns {[number, number][]}
 */
function samplesOf(object, field) {
  /** @type {Rate | undefined} */
  const details = `${field}_details`.split('.').reduce((value, key) => value?.[key], object);
  return (details?.samples ?? []).toReversed().map(({ timestamp, sample }) => [timestamp / 1000, sample]);
}

/**
 * Returns a counter's growth per second in each interval, at the interval's end. A counter that was
 * reset counts as not growing.
 * @param {any} object
 * @param {string} field
 * @returns {[number, number][]}
 */
function ratesOf(object, field) {
  const samples = samplesOf(object, field);
  return samples.slice(1).map(([moment, value], at) =>
    [moment, Math.max(0, value - samples[at][1]) / (moment - samples[at][0])]);
}

/**
 * @param {Source} source
 * @param {string} title
 * @param {Unit} unit
 * @param {typeof samplesOf} pointsOf `samplesOf` for gauges, `ratesOf` for counters.
 * @param {Line[]} lines
 * @param {(object: any) => Partial<ChartData>} [extrasOf] Returns marks and shading.
 * @returns {LivePart}
 */
function historyChart(source, title, unit, pointsOf, lines, extrasOf) {
  const { node, draw } = chart(title, unit, lines.map(([label]) => label));
  async function refresh() {
    const object = await source();
    // The broker leaves out counters that have never counted anything. Their lines are at zero.
    const series = lines.map(([, field]) => new Map(pointsOf(object, field)));
    const sampled = [...new Set(series.flatMap((points) => [...points.keys()]))].sort((one, other) => one - other);
    const end = sampled.at(-1) ?? Date.now() / 1000;
    /** @type {[number, number]} */
    const range = [end - rangeSeconds(), end];
    // The broker also leaves out the samples that are unknown. The lines are interrupted there.
    const step = stepSeconds();
    const gaps = new Set(sampled.filter((moment, at) => sampled[at + 1] - moment > 1.5 * step).map((moment) => moment + step));
    const times = sampled.length > 0 ? [...sampled, ...gaps].sort((one, other) => one - other) : range;
    const values = series.map((points) => times.map((moment) => (gaps.has(moment) ? null : points.get(moment) ?? 0)));
    draw({ range, times, values, marks: [], ...extrasOf?.(object) });
  }
  return { node, refresh };
}

/**
 * Lays out charts below the control for their range.
 * @param {LivePart[]} charts
 */
function chartGroup(...charts) {
  const range = select('Chart range', RANGES, String(rangeSeconds()), (seconds) => {
    setPreference('range', seconds);
    moveOn();
  });
  return group('charts', element('div', { class: 'tools' }, element('h2', {}, 'History'), range), ...charts);
}

/** @param {Record<string, number | undefined>} values Values by label; missing ones get no mark. */
const marksOf = (values) =>
  Object.entries(values).flatMap(([label, value]) => (value === undefined ? [] : [{ label, value }]));

/**
 * @param {Queue} queue
 * @returns {ChartData['shading']}
 */
function blockedPeriods(queue) {
  const samples = samplesOf(queue, 'blocked_ms');
  /** @type {[number, number][]} */
  const periods = samples.slice(1).flatMap(([moment, blocked], at) => (blocked > samples[at][1] ? [[samples[at][0], moment]] : []));
  return { label: 'Publishers blocked', periods };
}

/** @type {(prefix: string) => Line[]} */
const depthLines = (prefix) =>
  [['Total', `${prefix}messages`], ['Ready', `${prefix}messages_ready`], ['Unacked', `${prefix}messages_unacknowledged`]];

/** @type {(source: Source, ...others: Line[]) => LivePart} */
const messageRates = (source, ...others) => historyChart(source, 'Message rates', rateOf('messages'), ratesOf, [
  ['Published', 'message_stats.publish'],
  ['Delivered', 'message_stats.deliver_get'],
  ['Acknowledged', 'message_stats.ack'],
  ['Redelivered', 'message_stats.redeliver'],
  ...others,
]);

/** @type {(source: Source) => LivePart} */
const dataRates = (source) =>
  historyChart(source, 'Data rates', BYTE_RATE, ratesOf, [['From clients', 'recv_oct'], ['To clients', 'send_oct']]);

/** @param {Source} source */
export const clusterCharts = (source) => chartGroup(
  historyChart(source, 'Queued messages', amountOf('messages'), samplesOf, depthLines('queue_totals.')),
  messageRates(source, ['Dropped as unroutable', 'message_stats.drop_unroutable']));

/** @param {Source} source */
export const vhostCharts = (source) => chartGroup(
  historyChart(source, 'Queued messages', amountOf('messages'), samplesOf, depthLines('')),
  messageRates(source),
  dataRates(source));

/** @param {Source} source */
export function queueCharts(source) {
  const depth = historyChart(source, 'Queued messages', amountOf('messages'), samplesOf, depthLines(''),
    (/** @type {Queue} */ queue) => ({
      marks: marksOf({ Capacity: queue.flow?.capacity_messages, Resume: queue.flow?.flow_resume_messages }),
      shading: blockedPeriods(queue),
    }));
  const size = historyChart(source, 'Queued bytes', BYTES, samplesOf, [['Size', 'message_bytes']],
    (/** @type {Queue} */ queue) => ({
      marks: marksOf({ Capacity: queue.flow?.capacity_bytes, Resume: queue.flow?.flow_resume_capacity_bytes }),
      shading: blockedPeriods(queue),
    }));
  // The size has a chart only while the queue has a capacity in bytes.
  const refreshSize = async () => {
    size.node.hidden = (await source()).flow?.capacity_bytes === undefined;
    await size.refresh();
  };
  const charts = chartGroup(depth, messageRates(source), { node: size.node, refresh: refreshSize });
  // A queue whose counts are unknown has no samples either.
  const refresh = async () => {
    charts.node.hidden = (await source()).messages === undefined;
    await charts.refresh();
  };
  return { node: charts.node, refresh };
}

/** @param {Source} source */
export const exchangeChart = (source) => chartGroup(historyChart(source, 'Message rates', rateOf('messages'), ratesOf,
  [['In', 'message_stats.publish_in'], ['Out', 'message_stats.publish_out']]));

/** @param {Source} source */
export const dataChart = (source) => chartGroup(dataRates(source));

/** @param {Source} source */
export const channelChart = (source) => chartGroup(messageRates(source, ['Confirmed', 'message_stats.confirm']));

/** @param {Source} source */
export const nodeCharts = (source) => chartGroup(
  historyChart(source, 'Memory', BYTES, samplesOf, [['Used', 'mem_used']],
    // A limit that is far away would flatten the line.
    (node) => ({ marks: marksOf(node.mem_used > node.mem_limit / 10 ? { 'Alarm above': node.mem_limit } : {}) })),
  historyChart(source, 'Free disk space', BYTES, samplesOf, [['Free', 'disk_free']],
    (node) => ({ marks: marksOf({ 'Alarm below': diskThreshold(node.disk_free_limit, node.disk_reserve) }) })),
  historyChart(source, 'Disk syncs', rateOf('syncs'), ratesOf, [['Syncs', 'io_sync_count']]),
  historyChart(source, 'File descriptors', amountOf('descriptors'), samplesOf, [['Open', 'fd_used']]),
  historyChart(source, 'Connection and channel churn', rateOf('events'), ratesOf, [
    ['Connections opened', 'connection_created'], ['Connections closed', 'connection_closed'],
    ['Channels opened', 'channel_created'], ['Channels closed', 'channel_closed'],
  ]),
  historyChart(source, 'Queue churn', rateOf('events'), ratesOf,
    [['Declared', 'queue_declared'], ['Created', 'queue_created'], ['Deleted', 'queue_deleted']]));

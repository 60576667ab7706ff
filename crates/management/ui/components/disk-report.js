// The disk reports of a node and of a queue, with the messages that keep segments from being deleted.

/** @import { Column, Content, DiskPin, NodeDisk, QueueDisk } from '../types.js' */
import { get, path } from '../api.js';
import { element, link } from '../elements.js';
import { byteRate, bytes, count, diskThreshold, duration, time } from '../figures.js';
import { number, table } from '../table.js';
import { badge, button, group, note, onDemand, tiles } from './layout.js';

const LEGEND = 'Recent messages are in the journal. Older ones are in segments, where removed messages stay as dead '
  + 'bytes until the segment is compacted. A live message pins its segment.';

/** @param {number | undefined} perSecond */
const growth = (perSecond) => (perSecond !== undefined && perSecond < 0 ? `−${byteRate(-perSecond)}` : byteRate(perSecond));

/**
 * @param {DiskPin} pin
 * @returns {Content}
 */
const holder = ({ state, channel, consumer_tag: tag }) =>
  (channel ? link(`${tag ?? 'basic.get'} on ${channel}`, 'channels', channel) : badge(state));

/**
 * @param {QueueDisk} row
 * @returns {Content}
 */
const owner = ({ vhost, queue: name, delayed_exchange: isExchange }) => (isExchange
  ? [link(name, 'exchanges', vhost, name), ' ', badge('delayed exchange')]
  : link(name, 'queues', vhost, name, 'storage'));

/**
 * @template T
 * @param {() => Promise<T>} read
 * @param {(report: T) => Content} draw
 */
function report(read, draw) {
  const part = onDemand('Disk report', read, draw);
  return group('stack', part, element('div', { class: 'tools' }, button('Reload report', part.reload), note(LEGEND)));
}

/** @param {string} node */
export function nodeDiskReport(node) {
  /** @type {Column<QueueDisk>[]} */
  const columns = [
    { title: 'Queue', field: 'queue', show: (_, row) => owner(row) },
    { title: 'Virtual host', field: 'vhost' },
    number('Journal', 'journal_bytes', bytes),
    number('Live', 'live_bytes', bytes),
    number('Dead', 'dead_bytes', bytes),
    number('Paged', 'paged_bytes', bytes),
    number('Growth', 'forecast.growth_bytes_per_s', growth),
    { title: 'Pinned by', field: 'pinned_by.0', show: (pin) => (pin ? holder(pin) : '–') },
  ];
  return report(() => get(path`nodes/${node}/disk?limit=100`), (/** @type {NodeDisk} */ disk) => [
    tiles([
      ['Free', bytes(disk.free_bytes), [`alarm below ${bytes(diskThreshold(disk.free_limit_bytes, disk.reserve_bytes))} `,
        disk.publishers_held && badge('publishers blocked', 'bad')]],
      ['Broker files', bytes(disk.journal_bytes + disk.segment_bytes + disk.paged_bytes + disk.checkpoint_bytes)],
      ['Growth', growth(disk.forecast?.growth_bytes_per_s),
        disk.forecast?.full_in_s !== undefined && `full in ${duration(disk.forecast.full_in_s * 1000)}`],
      ['Journal', bytes(disk.journal_bytes)],
      ['Segments', bytes(disk.segment_bytes)],
      ['Paged', bytes(disk.paged_bytes)],
      ['Checkpoints', bytes(disk.checkpoint_bytes)],
    ]),
    table(disk.queue_count > disk.queues.length ? `The largest ${disk.queues.length} of ${count(disk.queue_count)} queues` : 'Queues',
      columns, disk.queues),
  ]);
}

/** @param {string} queuePath */
export function queueDiskReport(queuePath) {
  /** @type {Column<DiskPin>[]} */
  const columns = [
    { title: 'Segment', field: 'segment' },
    { title: 'Pinned by', field: 'entry', show: (_, pin) => holder(pin) },
    { title: 'Entry ID', field: 'entry' },
    { title: 'Delivered at', field: 'held_since', show: (since) => (since ? time(since) : '–') },
    number('Live messages', 'live_messages'),
    number('Live', 'live_bytes', bytes),
    number('Dead', 'dead_bytes', bytes),
  ];
  return report(() => get(`${queuePath}/disk`), (/** @type {QueueDisk} */ { forecast, ...disk }) => [
    tiles([
      ['Journal', bytes(disk.journal_bytes)],
      ['Live', bytes(disk.live_bytes), 'in segments'],
      ['Dead', bytes(disk.dead_bytes), 'in segments'],
      ['Paged', bytes(disk.paged_bytes)],
      forecast !== undefined && ['Growth', growth(forecast.growth_bytes_per_s), `${byteRate(forecast.incoming_bytes_per_s)} incoming`],
      forecast !== undefined && ['Worst case', forecast.worst_case_bytes === undefined ? 'unbounded' : bytes(forecast.worst_case_bytes),
        forecast.worst_case_s !== undefined && `if consumers stall for ${duration(forecast.worst_case_s * 1000)}`],
    ]),
    table('Pinned segments on the node that serves this page', columns, disk.pinned_by),
  ]);
}

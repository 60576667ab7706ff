// The page of one node, with its memory tree and its disk report.

/** @import { BrokerNode, Column, Content, MemoryPart, Named, Page, Part, Usage } from '../types.js' */
import { Refusal, get, path } from '../api.js';
import { nodeDiskReport } from '../components/disk-report.js';
import { historyQuery, nodeCharts } from '../components/history.js';
import { card, loaded, tabs, tiles, usageMeter } from '../components/layout.js';
import { nodeActions } from '../components/node-actions.js';
import { nodeState, nodeVersion } from '../components/node-table.js';
import { problemsOf } from '../components/problems.js';
import { element, link, show } from '../elements.js';
import { bytes, count, diskThreshold, duration } from '../figures.js';
import { facts, live } from '../parts.js';
import { may } from '../session.js';
import { number, table } from '../table.js';

/** @param {BrokerNode} node */
const figures = (node) => tiles([
  ['Uptime', duration(node.uptime)],
  ['Memory', bytes(node.mem_used), `alarm above ${bytes(node.mem_limit)}`],
  ['Disk free', bytes(node.disk_free), `alarm below ${bytes(diskThreshold(node.disk_free_limit, node.disk_reserve))}`],
  ['File descriptors', count(node.fd_used), `of ${count(node.fd_total)}`],
]);

/** @param {BrokerNode} node */
function usageTable({ usage }) {
  /** @type {[string, string, Usage][]} */
  const rows = !usage ? [] : [
    ['Memory', 'memory.high_watermark', usage.memory],
    ['Persistent messages', 'storage.store_limit', usage.store],
    ['Temporary files', 'storage.temp_limit', usage.temp],
  ];
  for (const [vhost, { memory, disk }] of Object.entries(usage?.vhosts ?? {})) {
    rows.push([`Memory of virtual host ${vhost}`, 'max-memory', memory], [`Disk of virtual host ${vhost}`, 'max-disk', disk]);
  }
  /** @type {Column<[string, string, Usage]>[]} */
  const columns = [
    { title: 'Resource', field: '0' },
    { title: 'Usage', field: '2', show: (used, [label]) => usageMeter(label, used) },
    { title: 'Limited by', field: '1', show: (key) => element('code', {}, key) },
  ];
  return table('Usage limits', columns, rows);
}

/** @param {BrokerNode & Record<string, unknown>} node */
const details = (node) => facts({
  Version: nodeVersion(node),
  'Process ID': node.os_pid,
  Processors: node.processors,
  Threads: node.proc_used,
  'Data directory': node.db_dir,
  'Configuration files': node.config_files?.join(', '),
});

/**
 * A part and its children, each with a bar for its share of the whole.
 * @param {MemoryPart} part
 * @param {number} whole
 * @returns {Content}
 */
const branch = ({ name, description, bytes: used, limit_bytes: limit, children }, whole) => element('li', {},
  element('div', {},
    element('span', {}, element('strong', {}, name), element('small', {}, description)),
    element('meter', { max: whole, value: used, 'aria-label': `Share of ${name}` }),
    element('span', { class: 'number' }, bytes(used), limit !== undefined && element('small', {}, `limit ${bytes(limit)}`))),
  children.length > 0 && element('ul', {}, children.map((child) => branch(child, whole))));

/** @param {{tree: MemoryPart, largest_queues: Named[]}} memory */
function memoryTree({ tree, largest_queues: queues }) {
  /** @type {Column<Named>[]} */
  const columns = [
    { title: 'Queue', field: 'name', show: (name, { vhost }) => link(name, 'queues', vhost, name) },
    { title: 'Virtual host', field: 'vhost' },
    number('In memory', 'bytes', bytes),
  ];
  return [
    card('Memory by use', element('ul', { class: 'tree' }, branch(tree, Math.max(tree.bytes, 1)))).node,
    table('Largest queues', columns, queues),
  ];
}

/** @type {Map<string, [string, (name: string, current: () => Promise<BrokerNode>) => Part[]]>} */
const TABS = new Map([
  ['overview', ['Overview', (_, current) => [
    live('Figures', current, figures),
    live('Usage limits', current, usageTable),
    nodeCharts(current),
    card('Details', live('Details', current, details)),
  ]]],
  ['memory', ['Memory', (name) => [live('Memory', () => get(path`nodes/${name}/memory/tree`), memoryTree)]]],
  ['disk', ['Disk', (name) => [nodeDiskReport(name)]]],
]);

/**
 * @param {string} name
 * @param {string} [tab]
 * @returns {Page | undefined}
 */
export function nodePage(name, tab = 'overview') {
  const [, partsOf] = TABS.get(tab) ?? [];
  const own = path`nodes/${name}`;
  const actions = element('div', { class: 'buttons' });
  /** @type {boolean | undefined} */
  let isClustered;
  const read = async () => {
    const node = await get(tab === 'overview' ? `${own}?${historyQuery('node_stats')}` : own);
    if (may('administrator')) {
      isClustered ??= (await get('cluster/nodes')).length > 1;
      show(actions, nodeActions(node, isClustered));
    }
    if (!node.running) {
      throw new Refusal(0, { reason: 'It is not running, or the other nodes cannot reach it. Start it, or check its network.' });
    }
    return node;
  };
  return partsOf && {
    title: name,
    trail: [link('Cluster', 'nodes')],
    actions: [actions],
    parts: [loaded(`Node ${name}`, read, (_, current) => [
      live('State', current, nodeState),
      problemsOf({ type: 'node', name }),
      tabs('Node', [...TABS].map(([address, [caption]]) => [caption, 'nodes', name, address]), tab),
      ...partsOf(name, current),
    ])],
  };
}

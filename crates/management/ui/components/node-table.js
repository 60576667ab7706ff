// The state, the version and the resources of nodes.

/** @import { BrokerNode, Column, Content } from '../types.js' */
import { element, link } from '../elements.js';
import { bytes } from '../figures.js';
import { state } from '../parts.js';
import { badge, usageMeter } from './layout.js';

/**
 * @param {BrokerNode} node
 * @returns {Content}
 */
export function nodeState(node) {
  const alarms = [
    node.mem_alarm && 'memory alarm',
    node.disk_free_alarm && 'disk alarm',
    node.usage?.store.reached && 'store limit reached',
    node.usage?.temp.reached && 'temporary limit reached',
  ];
  return element('span', { class: 'badges' },
    state(node.running ? 'running' : 'not running'),
    alarms.map((alarm) => alarm && badge(alarm, 'bad', 'Publishers are blocked')),
    node.being_drained && badge('drained', 'warning'),
    node.partitions?.map((peer) => badge(`no direct link to ${peer}`, 'warning')));
}

/**
 * The version with the commit, as far as they are known.
 * @param {BrokerNode} node
 */
export function nodeVersion({ sluicemq_version: version = '–', sluicemq_commit: commit }) {
  return commit ? `${version} (${commit})` : version;
}

/** @type {Column<BrokerNode>[]} */
export const NODE_COLUMNS = [
  { title: 'Node', field: 'name', show: (name) => link(name, 'nodes', name) },
  { title: 'State', field: '', show: (_, node) => nodeState(node) },
  { title: 'Version', field: '', show: (_, node) => nodeVersion(node) },
  { title: 'Memory', field: 'usage.memory', show: (usage) => usageMeter('Memory', usage) },
  { title: 'Disk free', field: 'disk_free', show: bytes, isNumber: true },
];

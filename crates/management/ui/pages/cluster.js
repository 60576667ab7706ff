// The cluster: its members, the leaders and the lag of its replica groups, and its listeners.

/** @import { BrokerNode, Column, Group, GroupMember, Overview, Page } from '../types.js' */
import { get, post, put } from '../api.js';
import { backupButton } from '../components/backup.js';
import { editButton } from '../components/form-dialog.js';
import { readClusterName } from '../components/header.js';
import { badge, button, note } from '../components/layout.js';
import { NODE_COLUMNS } from '../components/node-table.js';
import { element } from '../elements.js';
import { count, duration } from '../figures.js';
import { live, moveOn, state, tell } from '../parts.js';
import { may } from '../session.js';
import { columns, number, table } from '../table.js';

/** @param {[BrokerNode[], {name: string, zone?: string | null}[]]} responses */
function memberTable([nodes, members]) {
  const ofCluster = [{ title: 'Address', field: 'member.address' }, number('Leads', 'member.leads'), number('Groups', 'member.groups'),
    ...(members.some(({ zone }) => zone) ? [{ title: 'Zone', field: 'member.zone' }] : [])];
  return table('Members', [...NODE_COLUMNS, number('Uptime', 'uptime', duration), ...(members.length > 0 ? ofCluster : [])],
    nodes.map((node) => ({ ...node, member: members.find(({ name }) => name === node.name) })));
}

/** @param {GroupMember | undefined} member */
function replicaState(member) {
  if (!member) {
    return '–';
  }
  if (!member.running) {
    return badge('unreachable', 'bad');
  }
  return member.leader ? badge('leader', 'accent') : `lag ${member.lag === undefined ? 'unknown' : count(member.lag)}`;
}

async function rebalance() {
  await post('rebalance/queues');
  tell('Rebalancing has started');
  moveOn();
}

/** @param {Group[]} groups */
function groupTable(groups) {
  if (groups.length === 0) {
    return note('This is a standalone node, so it has no replica groups.');
  }
  const nodes = [...new Set(groups.flatMap(({ members }) => members.map(({ node }) => node)))].sort();
  /** @type {Column<Group>[]} */
  const shown = [
    { title: 'Group', field: 'group', show: (group) => (group === 0 ? '0 (metadata)' : String(group)) },
    { title: 'State', field: 'has_majority', show: (hasMajority, { leader }) => state(!hasMajority ? 'no majority' : leader ? 'running' : 'no leader') },
    number('Queues', 'queues'),
    ...nodes.map((title) => ({
      title, field: 'members', show: (/** @type {GroupMember[]} */ members) => replicaState(members.find(({ node }) => node === title)),
    })),
  ];
  return [
    table('Replica groups', shown, groups),
    element('div', { class: 'tools' }, may('administrator') && button('Rebalance leaders', rebalance),
      note('The lag is the number of log entries by which a replica is behind its leader.')),
  ];
}

/** @returns {Page} */
export function clusterPage() {
  const rename = editButton('Rename the cluster', () => get('cluster-name'),
    ({ name }) => [['name', 'Name', { required: true, value: name }]],
    async ({ name }) => {
      await put('cluster-name', { name });
      await readClusterName();
      return { notice: `Cluster renamed to ${name}` };
    }, { shortTitle: 'Rename the cluster' });
  return {
    title: 'Cluster',
    actions: may('administrator') ? [backupButton(), rename] : [],
    parts: [
      live('Members', () => Promise.all([get('nodes'), get('cluster/nodes')]), memberTable),
      live('Replica groups', () => get('cluster/groups'), groupTable),
      live('Listeners', () => get('overview?columns=listeners'), (/** @type {Overview} */ overview) =>
        table('Listeners',
          [...columns('protocol', 'node'), { title: 'Address', field: 'ip_address' }, ...columns('port')], overview.listeners ?? [])),
    ],
  };
}

// The replicas of a quorum queue or stream, and the buttons that change them.

/** @import { Column, Named, Part } from '../types.js' */
import { get, path, post, remove } from '../api.js';
import { element } from '../elements.js';
import { count } from '../figures.js';
import { live, moveOn, state, tell } from '../parts.js';
import { may } from '../session.js';
import { number, table } from '../table.js';
import { confirmedButton } from './form-dialog.js';
import { button, note } from './layout.js';

/** @typedef {Record<string, any>} Member A row of `rabbitmq-queues quorum_status`. */

const SHARED = 'Queues share replica groups, so a change applies to every queue in this queue’s group.';

/**
 * @param {Named} queue
 * @returns {Part}
 */
export function replicas({ vhost, name }) {
  const own = path`queues/quorum/${vhost}/${name}`;
  const transfer = (/** @type {string} */ node) => button('Make leader', async () => {
    await post(`${own}/leader`, { node });
    tell(`Leadership of ${name} transferred to ${node}`);
    moveOn();
  }, { 'aria-label': `Make ${node} the leader` });
  const removal = (/** @type {string} */ node) => confirmedButton('Remove', `Remove the replica on ${node}`,
    `${SHARED} With one replica less, they may no longer survive a failure.`,
    () => remove(`${own}/replicas/delete`, {}, { node }), 'danger');
  const addition = (/** @type {string} */ node) => confirmedButton(`Add a replica on ${node}`, `Add a replica on ${node}`,
    `${SHARED} The node copies all their messages.`, () => post(`${own}/replicas/add`, { node }));

  /** @param {[Member[], {name: string, running: boolean}[]]} responses */
  function draw([members, nodes]) {
    const leader = members.find((member) => member['Raft State'] === 'leader');
    /** @type {Column<Member>[]} */
    const columns = [
      { title: 'Node', field: 'Node Name' },
      { title: 'Role', field: 'Raft State', show: (role) => (role === 'noproc' ? state('unreachable') : role) },
      { title: 'Membership', field: 'Membership' },
      number('Last log index', 'Last Log Index'),
      number('Applied', 'Last Applied'),
      number('Lag (entries)', 'Last Applied', (index) => count(Math.max(0, leader?.['Last Applied'] - index))),
    ];
    if (may('administrator') && members.length > 1) {
      columns.push({ title: 'Actions', field: 'Node Name', show: (node, member) =>
        element('span', { class: 'buttons' }, member['Raft State'] === 'follower' && transfer(node), removal(node)) });
    }
    const others = nodes.filter((node) => node.running && !members.some((member) => member['Node Name'] === node.name));
    return [
      table('Replicas', columns, members),
      nodes.length > 1 && element('div', { class: 'tools' }, others.map((node) => addition(node.name)), note(SHARED)),
    ];
  }
  return live('Replicas', () => Promise.all([get(`${own}/status`), may('administrator') ? get('cluster/nodes') : []]), draw);
}

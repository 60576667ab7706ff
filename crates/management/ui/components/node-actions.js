// What an administrator can do to a node: drain and revive it, change its replicas, and forget it.

/** @import { BrokerNode, Content } from '../types.js' */
import { Refusal, path, post, remove } from '../api.js';
import { withConsent } from './consent.js';
import { confirmedButton, formButton } from './form-dialog.js';
import { note } from './layout.js';

/**
 * The request succeeds even if single replica groups refuse the change, so each result is checked.
 * @param {{name: string, result: string}[]} results Each group is named by one of its queues.
 */
function requireAllChanged(results) {
  const failures = results.filter(({ result }) => result !== 'ok').map(({ name, result }) => `${name}: ${result}`);
  if (failures.length > 0) {
    throw new Refusal(0, { reason: `These replica groups were not changed:\n${failures.join('\n')}` });
  }
}

/** @param {string} name */
const forgetButton = (name) => formButton(`Forget node ${name}`, 'Continue', () => [
  ['typed', 'Name of the node', { required: true, help: 'Type its name to confirm. The next step lists what happens to its queues.' }],
], async ({ typed }) => {
  if (typed !== name) {
    throw new Refusal(0, { reason: `Type ${name} to confirm.` });
  }
  const address = path`cluster/nodes/${name}`;
  const forgotten = await withConsent({
    question: `Remove the node ${name} from the cluster for good?`,
    caption: 'Forget',
    preview: await post(`${address}/plan`),
    details: [note('Its classic queues are deleted. Make sure that the node cannot start again with its data.')],
    send: (query) => remove(`${address}?${query}`),
  });
  return forgotten && { notice: `Node ${name} removed from the cluster`, next: '#/nodes' };
}, 'Forget');

/**
 * @param {BrokerNode} node
 * @param {boolean} isClustered
 * @returns {Content[]}
 */
export function nodeActions({ name, running, being_drained: isDrained }, isClustered) {
  if (!running) {
    return [forgetButton(name)];
  }
  const act = (/** @type {string} */ action) => () => post(path`nodes/${name}/actions`, { action });
  const replicas = path`queues/quorum/replicas/on/${name}`;
  return [
    isClustered && confirmedButton('Add replicas', `Add replicas on ${name}`,
      'The node joins every replica group and copies its queues.',
      () => post(`${replicas}/grow`, { strategy: 'all' }).then(requireAllChanged)),
    isClustered && confirmedButton('Remove replicas', `Remove replicas from ${name}`,
      'The node leaves every replica group. Their queues then have one replica less, and may no longer survive a failure.',
      () => remove(`${replicas}/shrink`).then(requireAllChanged), 'danger'),
    isDrained
      ? confirmedButton('Revive', `Revive node ${name}`, 'The node accepts clients again.', act('revive'))
      : confirmedButton('Drain', `Drain node ${name}`,
        `The node closes its client connections and accepts none until it is revived. ${
          isClustered ? 'Other nodes take over its leaderships.' : 'It is the only node, so no client can connect.'}`,
        act('drain'), 'danger'),
  ];
}

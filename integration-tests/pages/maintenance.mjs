// The header, and what an administrator does to nodes and replicas.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { eventually } from './broker.mjs';
import { PHONE } from './overflow.mjs';

/** @import { Test } from './main.mjs' */

/** @type {Test} */
export async function theHeaderNamesTheClusterAndChoosesTheVirtualHost({ ui, broker, review }) {
  const header = ui.page.getByRole('banner');
  const [cluster, vhost] = ['production-eu-central-1.messaging.example.com', 'a_virtual_host_with_a_long_name_and_no_place_to_break'];
  await ui.sees(`SluiceMQ ${(await broker.api('GET', 'overview')).product_version}`, header);
  await ui.goTo('Cluster');
  await ui.press('Rename the cluster');
  await ui.fill({ Name: cluster }, ui.dialog);
  await ui.press('Save', ui.dialog);
  await ui.sees(cluster, header);

  await broker.api('PUT', `vhosts/${vhost}`, {});
  await broker.api('PUT', `queues/${vhost}/${vhost}`, { durable: true });
  await ui.goTo('Queues');
  await ui.page.reload();
  await ui.fill({ 'Virtual host': vhost }, header);
  await ui.sees(`1 in total in virtual host ${vhost}`);
  await review('queues-of-a-vhost');
  await ui.page.reload();
  await ui.follow(vhost, vhost);
  await ui.sees('Classic queue');
  await review();
  await ui.goTo('Admin', 'Users');
  await ui.openTab('Policies');
  await ui.sees(`0 in total in virtual host ${vhost}`, ui.main.locator('.list').first());
  await ui.fill({ 'Virtual host': 'All virtual hosts' }, header);
  await ui.sees('^orders$');
  await broker.api('DELETE', `vhosts/${vhost}`);
}

/** @type {Test} */
export async function aBackupIsDownloaded({ ui, review }) {
  await ui.goTo('Cluster');
  await ui.press('Download a backup');
  await review('backup');
  const download = ui.page.waitForEvent('download');
  await ui.press('Download', ui.dialog);
  const archive = readFileSync(await (await download).path());
  // A tar archive starts with the name of its first file, and ends with two empty blocks.
  assert.equal(archive.toString('latin1', 0, 11), 'backup.json');
  assert.deepEqual(archive.subarray(-1024), Buffer.alloc(1024));
  await ui.isTold('Downloaded sluicemq-backup-');
}

/** @type {Test} */
export async function aReplicaIsRemovedAndAdded({ ui, broker, review }) {
  await ui.goTo('Queues');
  await ui.follow('orders', 'orders');
  await ui.openTab('Storage');
  await ui.sees('leader', ui.find('region', 'Replicas'));
  if (broker.nodes.length === 1) {
    assert.equal(await ui.find('button', /replica/).count(), 0);
    return;
  }
  const members = () => broker.api('GET', 'queues/quorum/%2F/orders/status');
  const { 'Node Name': node } = (await members()).findLast((member) => member['Raft State'] === 'follower');
  await ui.press(`Remove the replica on ${node}`);
  await review('replica-removal');
  await ui.press('Remove', ui.dialog);
  await ui.isTold(`Remove the replica on ${node}: done`);
  await eventually(async () => assert.equal((await members()).length, broker.nodes.length - 1));
  await ui.press(`Add a replica on ${node}`);
  await ui.press(`Add a replica on ${node}`, ui.dialog);
  await ui.isTold(`Add a replica on ${node}: done`);
  await eventually(async () => assert.equal((await members()).length, broker.nodes.length));
}

/**
 * In a cluster, this is another node than the one that serves the UI. It closes the clients of the scene.
 * @type {Test}
 */
export async function aNodeIsDrainedAndRevivedOnAPhone({ ui, broker, review }) {
  const { name } = (await broker.api('GET', 'nodes')).at(-1);
  const isDrained = async () => (await broker.api('GET', `nodes/${encodeURIComponent(name)}`)).being_drained;
  const size = ui.page.viewportSize();
  await ui.page.setViewportSize(PHONE);
  await ui.goTo('Cluster');
  await ui.follow(name, name);
  await ui.press(`Drain node ${name}`);
  await ui.press('Cancel', ui.dialog);
  assert.equal(await isDrained(), false);
  await ui.press(`Drain node ${name}`);
  await ui.press('Drain', ui.dialog);
  await ui.isTold(`Drain node ${name}: done`);
  assert.equal(await isDrained(), true);
  await ui.press(`Revive node ${name}`);
  await ui.press('Revive', ui.dialog);
  await ui.find('button', `Drain node ${name}`).waitFor();
  assert.equal(await isDrained(), false);

  const header = ui.page.getByRole('banner');
  await ui.press('Preferences and logout', header);
  await ui.find('button', 'Log out', header).waitFor();
  await review();
  await ui.press('Preferences and logout', header);
  await ui.page.setViewportSize(size);
}

// A change loses the messages that its dialog has named, and asks again if it would lose many more.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { resolve } from 'node:path';
import { promisify } from 'node:util';
import { eventually } from './broker.mjs';
import { onSeparateBroker } from './operator.mjs';
import { fillQueue, holdsCount, removeAll } from './scene.mjs';

/** @import { Test } from './main.mjs' */

const CLASSIC = { 'x-queue-type': 'classic' };
const GROWN = 'More would be lost than you have accepted';

const question = (ui, title) => ui.page.getByRole('dialog', { name: title });

async function addKey(ui, key, value, within) {
  await ui.fill({ 'Key to add': key }, within);
  await ui.press('Add key', within);
  await ui.fill({ [key]: value }, within);
}

/** @type {Test} */
export async function aPolicyAsksAgainAfterItsLossHasGrown({ ui, broker, scene: { channel }, review }) {
  await channel.assertQueue('growing', { arguments: CLASSIC });
  await fillQueue(channel, 'growing', 50);
  ui.expectedRefusals.add(/policies\/%2F\/growing\?/);
  await ui.open('new-policy/%2F/growing', 'New policy');
  await addKey(ui, 'max-length', 48);
  await ui.press('Save');
  await ui.sees('drops 2 of 50 messages', ui.dialog);
  await fillQueue(channel, 'growing', 300);
  await ui.press('Save and accept the loss', ui.dialog);
  await ui.sees('drops 302 of 350 messages', ui.dialog);
  await ui.sees(GROWN, ui.dialog);
  await review('consent-again');
  await ui.press('Cancel', ui.dialog);
  await holdsCount(broker, 'growing', 350);
  assert.ok((await broker.api('GET', 'policies')).every(({ name }) => name !== 'growing'));

  await ui.press('Save');
  await ui.sees('drops 302 of 350 messages', ui.dialog);
  await ui.press('Save and accept the loss', ui.dialog);
  await ui.isOn('Policies');
  await holdsCount(broker, 'growing', 48);

  // Without the policy, one with a lower priority applies.
  await broker.api('PUT', 'policies/%2F/growing-less', { pattern: '^growing$', priority: -1, definition: { 'max-length': 40 } });
  await ui.follow('growing', 'growing');
  await ui.press('Delete policy growing');
  await ui.sees('drops 8 of 48 messages', ui.dialog);
  ui.expectedRefusals.add(/policies\/%2F\/growing$/);
  await ui.press('Delete and accept the loss', ui.dialog);
  await ui.isOn('Policies');
  await holdsCount(broker, 'growing', 40);
  await removeAll({ ui, broker }, 'policies/%2F/growing-less', 'queues/%2F/growing');
}

/** @type {Test} */
export async function anImportNamesItsLossAndAnExportItsPasswords({ ui, broker, scene: { channel }, review }) {
  await channel.assertQueue('imported', { arguments: CLASSIC });
  await fillQueue(channel, 'imported', 100);
  const policies = [{ name: 'imported', vhost: '/', pattern: '^imported$', definition: { 'max-length': 10 } }];
  await ui.open('definitions', 'Definitions');
  await ui.sees('passwords of shovels and upstreams in clear text');
  await ui.main.getByLabel('Definitions file')
    .setInputFiles({ name: 'limit.json', mimeType: 'application/json', buffer: Buffer.from(JSON.stringify({ policies })) });
  await ui.press('Preview');
  await ui.sees('drops 90 of 100 messages');
  await review('definitions-loss');
  await ui.press('Import');
  await ui.sees('drops 90 of 100 messages', ui.dialog);
  await fillQueue(channel, 'imported', 100);
  ui.expectedRefusals.add(/api\/definitions\?/);
  await ui.press('Import and accept the loss', ui.dialog);
  await ui.sees('drops 190 of 200 messages', ui.dialog);
  await holdsCount(broker, 'imported', 200);
  await ui.press('Import and accept the loss', ui.dialog);
  await ui.sees('imported', ui.find('region', 'Created'));
  await holdsCount(broker, 'imported', 10);
  await removeAll({ ui, broker }, 'policies/%2F/imported', 'queues/%2F/imported');
}

/** @type {Test} */
export async function anOverrideAnnouncesDeadLettersAndArgumentsTheirLoss({ ui, broker, scene: { channel } }) {
  await channel.assertQueue('capped.dead', { arguments: CLASSIC });
  await channel.assertQueue('capped', { arguments: CLASSIC, deadLetterExchange: '', deadLetterRoutingKey: 'capped.dead' });
  await fillQueue(channel, 'capped', 100);
  await ui.open('queues/%2F/capped/settings', 'capped');
  await ui.press('Override a setting');
  await addKey(ui, 'max-length', 40, ui.dialog);
  await ui.press('Override', ui.dialog);
  const override = question(ui, 'Override max-length');
  await ui.sees('dead-letters 60 of 100 messages', override);
  await ui.press('Override', override);
  await holdsCount(broker, 'capped', 40);
  await holdsCount(broker, 'capped.dead', 60);

  await ui.open('queues/%2F/capped.dead/settings', 'capped.dead');
  await ui.press('Change arguments');
  await addKey(ui, 'x-max-length', 15, ui.dialog);
  const change = question(ui, 'Change the arguments');
  for (const [answer, left] of [['Cancel', 60], ['Change and accept the loss', 15]]) {
    await ui.submit('Change', {});
    await ui.sees('drops 45 of 60 messages', change);
    await ui.press(answer, change);
    await change.waitFor({ state: 'detached' });
    await holdsCount(broker, 'capped.dead', left);
  }
  await removeAll({ ui, broker }, 'queues/%2F/capped', 'queues/%2F/capped.dead');
}

/** @type {Test} */
export async function aMoveAsksOnceForAllItsBatches({ ui, broker, scene: { channel }, review }) {
  await channel.assertQueue('plenty', { arguments: CLASSIC });
  await channel.assertQueue('narrow', { arguments: CLASSIC, maxLength: 1200 });
  await fillQueue(channel, 'plenty', 3500);
  await ui.open('queues/%2F/plenty/messages', 'plenty');
  await ui.press('Move…');
  await ui.submit('Dry run', { 'Destination type': 'exchange', Destination: 'amq.direct', 'Routing key': 'unbound', 'Maximum number of messages': 30 });
  await ui.sees(/^0 messages would be moved/, ui.dialog);
  await ui.sees('30 messages would stay here', ui.dialog);

  await ui.fill({ 'Destination type': 'queue', Destination: 'narrow', 'Routing key': '', 'Maximum number of messages': '' }, ui.dialog);
  assert.ok(await ui.find('button', 'Move', ui.dialog).isDisabled(), 'the count was for another destination');
  await ui.submit('Dry run', {});
  await ui.sees('3,500 messages would be moved', ui.dialog);
  await ui.sees('drops 2,300 messages to make room', ui.dialog);
  await review('move-dry-run');
  // These were not counted, so they stay.
  await fillQueue(channel, 'plenty', 7);
  ui.expectedRefusals.add(/plenty\/move\?/);
  await ui.submit('Move', {});
  const rest = question(ui, 'Move the remaining messages');
  await ui.sees('drops 2,300 messages to make room', rest);
  const [{ messageCount: left }, { messageCount: arrived }] = [await channel.checkQueue('plenty'), await channel.checkQueue('narrow')];
  assert.equal(left + arrived, 3507, 'nothing is lost without consent');
  await ui.press('Move and accept the loss', rest);
  await ui.sees('3,500 messages moved', ui.dialog);
  await ui.sees('drops 2,300 messages to make room', ui.dialog);
  await holdsCount(broker, 'narrow', 1200);
  await holdsCount(broker, 'plenty', 7);
  await ui.press('Close dialog', ui.dialog);
  await removeAll({ ui, broker }, 'queues/%2F/plenty', 'queues/%2F/narrow');
}

/** @type {Test} */
export async function aRedriveAsksAgainAfterItsTargetHasFilled({ ui, broker, scene: { channel } }) {
  await channel.assertQueue('small.dead', { arguments: CLASSIC });
  await channel.assertQueue('small', { arguments: CLASSIC, deadLetterExchange: '', deadLetterRoutingKey: 'small.dead' });
  await fillQueue(channel, 'small', 60);
  for (let rejected = 0; rejected < 60; rejected += 1) {
    channel.reject(await channel.get('small'), false);
  }
  await holdsCount(broker, 'small.dead', 60);
  await channel.deleteQueue('small');
  await channel.assertQueue('small', { arguments: CLASSIC, maxLength: 55 });
  await ui.open('queues/%2F/small.dead/dead-letters', 'small.dead');
  await ui.press('Redrive…');
  await ui.sees('60 messages would be moved', ui.dialog);
  ui.expectedRefusals.add(/small\.dead\/redrive\?/);
  await ui.submit('Redrive', {});
  const rest = question(ui, 'Redrive the remaining messages');
  await ui.sees('drops 5 messages to make room', rest);
  await fillQueue(channel, 'small', 50);
  await ui.press('Redrive and accept the loss', rest);
  await ui.sees(GROWN, rest);
  await ui.sees('drops 55 messages to make room', rest);
  await holdsCount(broker, 'small', 50);
  await holdsCount(broker, 'small.dead', 60);
  await ui.press('Redrive and accept the loss', rest);
  await ui.sees('60 messages moved', ui.dialog);
  await holdsCount(broker, 'small', 55);
  await holdsCount(broker, 'small.dead', 0);
  await ui.press('Close dialog', ui.dialog);
  await removeAll({ ui, broker }, 'queues/%2F/small', 'queues/%2F/small.dead');
}

/** @type {Test} */
export const forgettingANodeListsItsClassicQueues = ({ binaries }) => onSeparateBroker(binaries, 3, [], async ({ ui, broker }) => {
  const { http } = broker.nodes[2];
  const sluicectl = (...words) => promisify(execFile)(resolve(binaries, 'sluicectl'), [...words, '--url', http]);
  await sluicectl('declare', 'queue', 'local', '--type', 'classic');
  const { node } = await broker.api('GET', 'queues/%2F/local');
  const members = () => broker.api('GET', 'cluster/nodes');
  assert.equal((await members()).find(({ number }) => number === 3).name, node);
  await sluicectl('stop');
  await eventually(async () => assert.equal((await members()).find(({ name }) => name === node).running, false));

  await ui.open(`nodes/${encodeURIComponent(node)}`, node);
  await ui.press(`Forget node ${node}`);
  const forget = question(ui, 'Remove the node');
  await ui.submit('Continue', { 'Name of the node': node });
  await ui.sees("Queue 'local' in vhost '/' is deleted", forget);
  await ui.press('Cancel', forget);
  await ui.sees('Nothing was changed', ui.dialog);
  assert.equal((await members()).length, 3);
  await ui.submit('Continue', {});
  ui.expectedRefusals.add(/api\/nodes\//);
  await ui.press('Forget and accept the loss', forget);
  await ui.isOn('Cluster');
  await eventually(async () => assert.deepEqual([(await members()).length, await broker.api('GET', 'queues')], [2, []]));
});

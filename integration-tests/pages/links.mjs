// The pages of shovels and federation. Each test removes what it has added.

import assert from 'node:assert/strict';
import { eventually } from './broker.mjs';
import { removeAll } from './scene.mjs';

/** @import { Test } from './main.mjs' */

const PASSWORD = 'a-secret-password';

/** @type {Test} */
export async function aShovelIsAddedPausedResumedRestartedAndDeleted({ ui, broker, review }) {
  const name = '<b>a/b</b>';
  await ui.goTo('Admin', 'Users');
  await ui.openTab('Shovels');
  await ui.press('Add a shovel');
  await ui.fill({ Name: name, 'Destination URI': broker.nodes[0].amqp, 'Destination queue': 'shovel.out' }, ui.dialog);
  ui.expectedRefusals.add(/parameters\/shovel\//);
  // The form is higher than the window, and Enter submits it without scrolling to its end.
  await ui.page.keyboard.press('Enter');
  await ui.sees(/Must specify 'src-exchange' or 'src-queue'/, ui.dialog);
  const [refusal, frame] = [await ui.dialog.locator('.refusal').boundingBox(), await ui.dialog.boundingBox()];
  assert.ok(refusal && frame && refusal.y < frame.y + frame.height, 'the refusal is out of sight');
  await ui.fill({ 'Source queue': 'shovel.in' }, ui.dialog);
  await ui.press('Add', ui.dialog);
  await ui.sees(/^running$/);
  await ui.sees('queue shovel.in');
  await ui.sees('(this broker)');
  assert.doesNotMatch(await ui.main.innerHTML(), /guest/);
  assert.equal(await ui.main.locator('b').count(), 0);
  await review('shovels');

  await ui.press(`Pause shovel ${name}`);
  await ui.sees(/^paused$/);
  assert.equal((await broker.api('GET', 'shovels'))[0].paused, true);
  await ui.press(`Resume shovel ${name}`);
  await ui.sees(/^running$/);
  await ui.press(`Restart shovel ${name}`);
  await ui.isTold(`Restart shovel ${name}: done`);
  // A change of state moves the buttons, which a click can miss. The keyboard cannot.
  await ui.find('button', `Delete shovel ${name}`).press('Enter');
  await ui.press('Delete', ui.dialog);
  await ui.find('cell', 'None').waitFor();
  await eventually(async () => assert.deepEqual(await broker.api('GET', 'shovels'), []));
  for (const queue of ['shovel.in', 'shovel.out']) {
    await broker.api('DELETE', `queues/%2F/${queue}`);
  }
}

/** @type {Test} */
export async function aFailedFederationLinkShowsItsReasonAndNoPassword({ ui, broker, review }) {
  // The user has no permissions, so the link is refused.
  await broker.api('PUT', 'users/nobody', { password: PASSWORD, tags: [] });
  await ui.openTab('Federation');
  await ui.press('Add an upstream');
  await ui.fill({ Name: 'east', URI: broker.nodes[0].amqp.replace('guest:guest', `nobody:${PASSWORD}`) }, ui.dialog);
  await ui.press('Add', ui.dialog);
  await ui.find('rowheader', 'east').waitFor();
  await broker.api('PUT', 'queues/%2F/federated', { durable: true });
  await broker.api('PUT', 'policies/%2F/federated', { pattern: '^federated$', definition: { 'federation-upstream': 'east' } });
  await eventually(async () => {
    const [{ error }] = await broker.api('GET', 'federation-links');
    assert.ok(error && (await ui.main.textContent())?.includes(error));
  });
  assert.ok(!(await ui.main.innerHTML()).includes(PASSWORD));
  await review('federation');

  // The rows move whenever the link tries again, so these buttons are pressed with the keyboard.
  await ui.find('button', 'Restart link of queue federated to east').press('Enter');
  await ui.isTold('Restart link of queue federated to east: done');
  await ui.find('button', 'Delete upstream east').press('Enter');
  await ui.press('Delete', ui.dialog);
  await ui.find('link', 'queue federated').waitFor({ state: 'detached' });
  await broker.api('DELETE', 'policies/%2F/federated');
  await broker.api('DELETE', 'queues/%2F/federated');
  await broker.api('DELETE', 'users/nobody');
}

/** @type {Test} */
export async function linksAreEditedWithoutLosingAKeyOrAPassword({ ui, broker, review }) {
  const remote = broker.nodes[0].amqp;
  const shovel = {
    'src-uri': remote, 'src-queue': 'edit.in', 'dest-uri': ['amqp://', remote], 'dest-exchange': '', 'dest-exchange-key': 'edit.out',
    'delete-after': 500, 'src-queue-args': { 'x-max-length': 9 },
  };
  const upstream = { uri: remote, queue: 'far', 'max-hops': 2, 'trust-user-id': true };
  for (const [component, value, address, title, noun, values, changes] of [
    ['shovel', shovel, 'shovels', 'Shovels', 'shovel', { 'Destination routing key': 'edit.new' }, { 'dest-exchange-key': 'edit.new' }],
    ['federation-upstream', upstream, 'federation', 'Federation', 'upstream',
      { URI: `${remote.replace(':guest@', ':********@')}?heartbeat=5`, 'Maximum hops': 3 }, { uri: `${remote}?heartbeat=5`, 'max-hops': 3 }],
  ]) {
    const path = `parameters/${component}/%2F/edited`;
    await broker.api('PUT', path, { value });
    await ui.open(address, title);
    await ui.find('button', `Edit ${noun} edited`).press('Enter');
    await ui.dialog.waitFor();
    const shown = await ui.dialog.locator('input, textarea').evaluateAll((fields) => fields.map((field) => `${field.name} ${field.value}`).join('\n'));
    assert.doesNotMatch(shown, /guest:guest/);
    Object.keys(value).forEach((key) => assert.ok(shown.includes(key), key));
    await review(`${noun}-edit`);
    await ui.submit('Save', values);
    await ui.dialog.waitFor({ state: 'detached' });
    assert.deepEqual((await broker.api('GET', path)).value, { ...value, ...changes });
    await broker.api('DELETE', path);
  }
}

/** @type {Test} */
export async function aLinkThatWouldFeedItselfIsRefused({ ui, broker }) {
  await ui.open('federation', 'Federation');
  await ui.press('Add an upstream');
  await ui.submit('Add', { Name: 'loop' });
  await ui.isRefused('would feed themselves');
  await ui.open('shovels', 'Shovels');
  await ui.press('Add a shovel');
  ui.expectedRefusals.add(/parameters\/shovel\//);
  await ui.submit('Add', { Name: 'loop', 'Source queue': 'loop' });
  await ui.isRefused('would feed itself');
  assert.ok((await broker.api('GET', 'parameters')).every(({ name }) => name !== 'loop'));
}

/** @type {Test} */
export async function aPolicymakerManagesItsShovelAndOthersSeeNoButtons({ ui, broker }) {
  await broker.api('PUT', 'vhosts/team', {});
  await broker.api('PUT', 'vhost-limits/team/max-queues', { value: 9 });
  await broker.api('PUT', 'parameters/shovel/%2F/foreign',
    { value: { 'src-uri': 'amqp://', 'src-queue': 'edit.in', 'dest-uri': 'amqp://', 'dest-queue': 'edit.out' } });
  for (const tag of ['management', 'policymaker']) {
    await broker.api('PUT', `users/${tag}`, { password: PASSWORD, tags: [tag] });
    await broker.api('PUT', `permissions/team/${tag}`, { configure: '.*', write: '.*', read: '.*' });
  }
  await ui.switchUser('management', PASSWORD);
  await ui.open('limits', 'Limits');
  await ui.find('cell', 'max-queues').waitFor();
  assert.equal(await ui.main.getByRole('button').or(ui.find('link', /Shovels|Federation/)).count(), 0);
  await ui.sees('SluiceMQ', ui.page.locator('#cluster'));
  assert.equal(await ui.page.locator('#node').textContent(), '');

  await ui.switchUser('policymaker', PASSWORD);
  await ui.open('shovels', 'Shovels');
  await ui.press('Add a shovel');
  await ui.submit('Add', { Name: 'mine', 'Source queue': 'in', 'Destination queue': 'out' });
  await ui.sees(/^running$/);
  assert.equal(await ui.main.getByText('foreign').count(), 0);
  await ui.find('button', 'Pause shovel mine').press('Enter');
  await ui.sees(/^paused$/);
  await ui.find('button', 'Edit shovel mine').press('Enter');
  await ui.submit('Save', { 'Destination queue': 'other' });
  await ui.dialog.waitFor({ state: 'detached' });
  assert.equal((await broker.api('GET', 'parameters/shovel/team/mine')).value['dest-queue'], 'other');
  assert.equal((await broker.api('GET', 'shovels/team'))[0].paused, true);
  await ui.find('button', 'Delete shovel mine').press('Enter');
  await ui.press('Delete', ui.dialog);
  await ui.find('cell', 'None').waitFor();
  assert.deepEqual(await broker.api('GET', 'parameters/shovel/team'), []);

  await removeAll({ ui, broker }, 'parameters/shovel/%2F/foreign', 'vhosts/team');
  await ui.switchUser('guest', 'guest');
  await removeAll({ ui, broker }, 'users/management', 'users/policymaker', 'queues/%2F/edit.in', 'queues/%2F/edit.out');
}

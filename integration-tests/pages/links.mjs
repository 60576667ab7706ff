// The pages of shovels and federation. Each test removes what it has added.

import assert from 'node:assert/strict';
import { eventually } from './broker.mjs';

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

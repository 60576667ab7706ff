// The forms and controls of the UI, each used once as an operator would.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { HOSTILE_BODY, HOSTILE_NAME } from './scene.mjs';

/** @import { Test } from './main.mjs' */

/** @type {Test} */
export async function loginRefusesAWrongPassword({ ui, broker, review }) {
  ui.expectedRefusals.add(/api\/whoami$/);
  await ui.page.goto(broker.nodes[0].http);
  await ui.logIn('guest', 'wrong');
  await ui.sees('Wrong user name or password', ui.page.getByRole('alert'));
  await review('login');
  await ui.logIn('guest', 'guest');
  await ui.isOn('Overview');
  await ui.fill({ 'Refresh interval': 'Refresh every second' }, ui.page.getByRole('banner'));
}

/** @type {Test} */
export async function hostileNamesAndBodiesStayText({ ui }) {
  await ui.goTo('Queues');
  await ui.press('Declare a queue');
  await ui.fill({ Name: HOSTILE_NAME }, ui.dialog);
  await ui.press('Declare', ui.dialog);
  await ui.isOn(HOSTILE_NAME);
  await ui.openTab('Messages');
  await ui.main.getByText('Publish a message').click();
  await ui.fill({ Payload: HOSTILE_BODY, 'Headers (JSON)': JSON.stringify({ [HOSTILE_NAME]: 'null' }) });
  await ui.press('Publish');
  await ui.sees(/^Published$/);
  const message = ui.find('list', 'Messages');
  await message.locator('summary').click();
  assert.equal(await message.getByLabel('Payload').textContent(), HOSTILE_BODY);
  await message.getByText(/^\d headers?$/).click();
  await ui.find('row', `${HOSTILE_NAME} null`, message).waitFor();
  assert.equal(await ui.main.locator('img, script').count(), 0);

  await ui.goTo('Connections');
  await ui.find('cell', HOSTILE_NAME).waitFor();
  assert.equal(await ui.main.locator('img').count(), 0);
}

/** @type {Test} */
export async function aQueueIsPausedAndDeletedByKeyboard({ ui, broker }) {
  const { keyboard } = ui.page;
  /** @param {import('playwright-core').Locator} target */
  const activate = async (target) => {
    await ui.tabTo(target);
    await keyboard.press('Enter');
  };
  const own = `queues/%2F/${encodeURIComponent(HOSTILE_NAME)}`;
  await ui.goTo('Queues');
  await ui.tabTo(ui.find('searchbox', 'Search'));
  await keyboard.type('<img');
  await ui.sees(/^1 of \d+ match$/);
  await activate(ui.find('link', HOSTILE_NAME));
  await activate(ui.find('button', 'Pause'));
  await activate(ui.find('button', 'Pause', ui.dialog));
  await ui.find('button', 'Resume').waitFor();
  assert.equal((await broker.api('GET', own)).state, 'paused');
  // The button has kept the focus through the refresh.
  await keyboard.press('Enter');
  await ui.find('button', 'Pause').waitFor();

  await activate(ui.find('button', `Delete queue ${HOSTILE_NAME}`));
  await ui.dialog.waitFor();
  await keyboard.press('Escape');
  await ui.page.locator('dialog').waitFor({ state: 'detached' });
  await broker.api('GET', own);
  ui.expectedRefusals.add(/%3Cimg/);
  await keyboard.press('Enter');
  await activate(ui.find('button', 'Delete', ui.dialog));
  await ui.sees(/^0 of \d+ match$/);
  await ui.find('searchbox', 'Search').fill('');
  await ui.sees(/in total$/);
}

/** @type {Test} */
export async function groupsAreListedAndAScheduledMessageIsDiscarded({ ui, broker, scene, review }) {
  const { channel } = scene;
  await channel.assertQueue('jobs', { arguments: { 'x-queue-type': 'quorum', 'x-group-header': 'account' } });
  const later = { '!': 'long', value: Date.now() + 3_600_000 };
  channel.sendToQueue('jobs', Buffer.from('now'), { headers: { account: HOSTILE_NAME } });
  channel.sendToQueue('jobs', Buffer.from('later'), { messageId: 'job-2', headers: { 'x-opt-delivery-time': later } });
  await channel.waitForConfirms();
  await ui.goTo('Queues');
  await ui.follow('jobs', 'jobs');
  await ui.find('rowheader', HOSTILE_NAME).waitFor();
  await review('work-queue');

  await ui.openTab('Messages');
  await ui.press('Discard…');
  await ui.isTold('Select messages or set a filter first');
  await ui.fill({ 'Message ID': 'job-2' });
  await ui.press('Filter');
  await ui.find('list', 'Messages').getByText('now', { exact: true }).first().waitFor({ state: 'detached' });
  await ui.press('Discard…');
  await ui.press('Discard 1 message', ui.dialog);
  await ui.sees('1 message discarded', ui.dialog);
  await ui.press('Close dialog', ui.dialog);
  assert.equal((await broker.api('GET', 'queues/%2F/jobs')).messages, 1);
  await ui.goTo('Overview');
  ui.expectedRefusals.add(/queues\/%2F\/jobs/);
  await channel.deleteQueue('jobs');
}

/** @type {Test} */
export async function aStreamIsDeclaredAndBrowsedFromAnOffset({ ui, broker }) {
  await ui.goTo('Queues');
  await ui.press('Declare a queue');
  await ui.fill({ Name: 'history', Type: 'stream' }, ui.dialog);
  await ui.press('Declare', ui.dialog);
  await ui.isOn('history');
  for (const payload of ['older', 'newer']) {
    await broker.api('POST', 'exchanges/%2F/amq.default/publish',
      { properties: {}, routing_key: 'history', payload, payload_encoding: 'string' });
  }
  await ui.figure('Next offset', '2').waitFor();
  await ui.openTab('Messages');
  const messages = ui.find('list', 'Messages');
  await ui.sees('older', messages);
  await ui.fill({ 'From offset': '1' });
  await ui.press('Show');
  await messages.getByText('older').waitFor({ state: 'detached' });
  await ui.sees('newer', messages);
  await ui.fill({ 'From offset': '', 'From time': '2020-01-01T00:00' });
  // The form ignores a submission while it is busy with the one before.
  await ui.main.locator('form [aria-busy=true]').waitFor({ state: 'detached' });
  await ui.press('Show');
  await ui.sees('older', messages);
  await ui.goTo('Overview');
  // The last refresh of the stream's page may still be on its way.
  ui.expectedRefusals.add(/queues\/%2F\/history/);
  await broker.api('DELETE', 'queues/%2F/history');
}

/** @type {Test} */
export async function listsHavePagesColumnsAndBulkActions({ ui, broker, scene, review }) {
  for (let index = 10; index < 35; index += 1) {
    await scene.channel.assertQueue(`batch-${index}`, { messageTtl: 60_000 });
  }
  await ui.goTo('Queues');
  await ui.fill({ Search: 'batch-', 'Rows per page': '20 rows' });
  await ui.sees(/^25 of \d+ match$/);
  await ui.sees('TTL', ui.find('row', /batch-10/));
  await ui.main.getByText('Columns').click();
  await ui.fill({ Size: true });
  await ui.find('columnheader', 'Size').waitFor();
  await review('queues-columns');
  await ui.fill({ Size: false });
  await ui.page.keyboard.press('Escape');

  await ui.fill({ 'Go to page': 2 });
  await ui.page.keyboard.press('Enter');
  await ui.sees('Page 2 of 2');
  await ui.fill({ 'Select all rows of this page': true });
  await ui.sees('5 selected');
  // One of the selected queues is gone, so that its request fails.
  await broker.api('DELETE', 'queues/%2F/batch-34');
  ui.expectedRefusals.add(/batch-34($|\?)|queues\?page=2/);
  await ui.press('Delete');
  await review('queues-bulk-delete');
  await ui.press('Delete', ui.dialog);
  await ui.sees('Done for 4 of 5 queues.', ui.dialog);
  await ui.sees(/^batch-34 in \/: .*not.found/i, ui.dialog);
  await ui.press('Close dialog', ui.dialog);
  await ui.press('Clear selection');

  await ui.sees(/^20 of \d+ match$/);
  await ui.fill({ 'Select all rows of this page': true });
  await ui.press('Delete');
  await ui.press('Delete', ui.dialog);
  await ui.sees(/^0 of \d+ match$/);
  await ui.isTold('Delete 20 queues: done');
  await ui.fill({ Search: '' });
  await ui.sees(/in total$/);
}

/** @type {Test} */
export async function exchangesTestRoutesAndShowDelayedMessages({ ui }) {
  await ui.goTo('Exchanges');
  await ui.follow('events', 'events');
  await ui.fill({ 'Routing key': 'invoice.paid' });
  await ui.press('Test');
  await ui.find('link', 'invoices', ui.find('region', 'The message would reach these queues')).waitFor();
  await ui.goTo('Exchanges');
  await ui.follow('reminders', 'reminders');
  await ui.sees('second reminder', ui.find('list', 'Messages'));
}

/** @type {Test} */
export async function aUserIsEditedWithoutLosingThePassword({ ui, broker }) {
  await ui.goTo('Admin', 'Users');
  await ui.press('Add a user');
  await ui.fill({ Name: 'guest', Password: 'secret', 'Repeat the password': 'secret' }, ui.dialog);
  await ui.press('Add', ui.dialog);
  await ui.sees('exists already', ui.dialog);
  await ui.fill({ Name: 'support' }, ui.dialog);
  await ui.press('Add', ui.dialog);
  await ui.isOn('support');
  const { password_hash: hash } = await broker.api('GET', 'users/support');

  await ui.press('Edit user support');
  await ui.fill({ 'Tag management': true }, ui.dialog);
  await ui.press('Save', ui.dialog);
  await ui.isTold('User support saved');
  const user = await broker.api('GET', 'users/support');
  assert.deepEqual([user.tags, user.password_hash], [['management'], hash]);

  await ui.press('Add permissions');
  await ui.fill({ Configure: '^$', Write: '^$', Read: '^$' }, ui.dialog);
  await ui.press('Add', ui.dialog);
  await ui.press('Add topic permissions');
  await ui.fill({ Exchange: 'events', Write: '^invoice\\.' }, ui.dialog);
  await ui.press('Add', ui.dialog);
  await ui.sees('^invoice\\.', ui.find('region', 'Topic permissions'));
}

/** @type {Test} */
export async function thePolicyEditorHasHintsAndShowsRefusals({ ui, broker, review }) {
  const { policy_keys: hints } = await broker.api('GET', 'setting-hints');
  await ui.goTo('Admin', 'Users');
  await ui.openTab('Policies');
  await ui.follow('Add a policy', 'New policy');
  await ui.fill({ Name: 'archive', Pattern: '^archive', 'Key to add': 'max-length' });
  await ui.press('Add key');
  await ui.sees(hints.find(({ name }) => name === 'max-length').description);
  await ui.fill({ 'max-length': -5 });
  ui.expectedRefusals.add(/policies\/%2F\/archive\/plan$/);
  await ui.press('Save');
  await ui.sees(/^-5 is not a valid/);
  await review('policy-refused');
  await ui.fill({ 'max-length': 5 });
  await ui.press('Save');
  await ui.isTold('Policy archive saved');
  assert.deepEqual((await broker.api('GET', 'policies/%2F/archive')).definition, { 'max-length': 5 });
}

/** @type {Test} */
export async function definitionsAreExportedPreviewedAndImported({ ui, broker, review }) {
  await ui.goTo('Admin', 'Users');
  await ui.openTab('Definitions');
  const download = ui.page.waitForEvent('download');
  await ui.press('Download');
  const { policies } = JSON.parse(readFileSync(await (await download).path(), 'utf8'));
  const archive = policies.find(({ name }) => name === 'archive');
  const definitions = {
    policies: [{ ...archive, priority: 7 }],
    queues: [{ name: 'archive', vhost: '/', durable: true, auto_delete: false, arguments: {} }],
  };
  await ui.main.getByLabel('Definitions file')
    .setInputFiles({ name: 'new.json', mimeType: 'application/json', buffer: Buffer.from(JSON.stringify(definitions)) });
  await ui.press('Preview');
  await ui.sees('archive', ui.find('region', 'To create'));
  await ui.sees('priority: 0 → 7');
  await review('definitions-preview');
  assert.equal((await broker.api('GET', 'policies/%2F/archive')).priority, 0);
  await ui.press('Import');
  await ui.sees('archive', ui.find('region', 'Created'));
  assert.equal((await broker.api('GET', 'policies/%2F/archive')).priority, 7);
}

/** @type {Test} */
export async function aVirtualHostIsSetUpAndDeleted({ ui, broker }) {
  await ui.openTab('Virtual hosts');
  await ui.press('Add a virtual host');
  await ui.fill({ Name: 'staging' }, ui.dialog);
  await ui.press('Add', ui.dialog);
  await ui.follow('staging', 'staging');
  await ui.press('Edit virtual host staging');
  await ui.fill({ Description: 'For trials' }, ui.dialog);
  await ui.press('Save', ui.dialog);
  await ui.sees('For trials');

  await ui.goTo('Exchanges');
  await ui.press('Declare an exchange');
  await ui.fill({ 'Virtual host': 'staging', Name: 'trials', Type: 'fanout' }, ui.dialog);
  await ui.press('Declare', ui.dialog);
  await ui.isOn('trials');
  assert.equal((await broker.api('GET', 'exchanges/staging/trials')).type, 'fanout');

  // A problem of the virtual host leads to its page.
  await broker.api('PUT', 'queues/staging/large', { durable: true, arguments: { 'x-queue-type': 'quorum' } });
  await broker.api('POST', 'exchanges/staging/amq.default/publish',
    { properties: {}, routing_key: 'large', payload: 'x'.repeat(20_000), payload_encoding: 'string' });
  await broker.api('PUT', 'vhost-limits/staging/max-disk', { value: 10_000 });
  await ui.goTo('Overview');
  await ui.follow(/^Vhost 'staging'/, 'staging');
  await ui.sees('Next step:');
  ui.expectedRefusals.add(/vhosts\/staging/);
  await ui.press('Delete virtual host staging');
  await ui.press('Delete', ui.dialog);
  await ui.isOn('Virtual hosts');
  assert.deepEqual((await broker.api('GET', 'vhosts')).map(({ name }) => name), ['/']);
}

/** @type {Test} */
export async function messagesAreMovedAndAPolicyIsDeleted({ ui, broker, review }) {
  await ui.goTo('Queues');
  await ui.follow('orders', 'orders');
  await ui.openTab('Messages');
  await ui.press('Move…');
  await ui.submit('Dry run', { Destination: 'archive', 'Maximum number of messages': 3 });
  await ui.press('Move', ui.dialog);
  await ui.sees('3 messages moved', ui.dialog);
  await ui.press('Close dialog', ui.dialog);

  await ui.goTo('Queues');
  await ui.follow('archive', 'archive');
  await ui.figure('Ready', 3).waitFor();
  await ui.follow('Edit policy', 'archive');
  await broker.api('PUT', 'policies/%2F/tied', { pattern: '^archive$', priority: 1, definition: { expires: 1e9 } });
  await ui.fill({ 'max-length': 1, Priority: 1 });
  await ui.press('Save');
  await ui.sees('drops 2 of 3 messages (max-length 1)', ui.dialog);
  await ui.dialog.getByRole('row', { name: /warning.*'tied'.*same priority/ }).waitFor();
  await broker.api('DELETE', 'policies/%2F/tied');
  await review('policy-consequences');
  await ui.press('Cancel', ui.dialog);
  assert.deepEqual((await broker.api('GET', 'policies/%2F/archive')).definition, { 'max-length': 5 });
  await ui.press('Delete policy archive');
  await ui.sees('1 queue would change', ui.dialog);
  ui.expectedRefusals.add(/policies\/%2F\/archive$/);
  await ui.press('Delete', ui.dialog);
  await ui.isOn('Policies');
  assert.deepEqual((await broker.api('GET', 'policies')).map(({ name }) => name), ['orders']);
}

/** @type {Test} */
export async function theAuditTrailShowsWhoMovedMessagesAndFailedLogins({ ui }) {
  await ui.openTab('Audit trail');
  await ui.main.getByRole('row', { name: /queue\.messages\.moved.*orders.*127\.0\.0\.1:\d+.*http/ }).first().waitFor();
  await ui.fill({ Filter: 'Failed logins' });
  await ui.sees(/\d of \d+ match/);
  await ui.sees('user.authentication.failure');
  assert.equal(await ui.main.getByText('queue.messages.moved').count(), 0);
}

/** @type {Test} */
export async function theThemeAndTheRefreshCanBeChosen({ ui }) {
  const toolbar = ui.page.getByRole('banner');
  const background = () => ui.page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  await ui.goTo('Overview');
  const light = await background();
  await ui.fill({ Theme: 'Dark', 'Refresh interval': 'Do not refresh' }, toolbar);
  assert.notEqual(await background(), light);

  await ui.page.reload();
  await ui.sees('compatible with RabbitMQ');
  assert.notEqual(await background(), light);
  assert.equal(await ui.find('combobox', 'Refresh interval', toolbar).inputValue(), '0');
  const request = ui.page.waitForRequest(/api\/overview/);
  await ui.press('Refresh now', toolbar);
  await request;
  await ui.fill({ Theme: 'System theme', 'Refresh interval': 'Refresh every second' }, toolbar);
}

/** @type {Test} */
export async function aUserWithFewRightsSeesReasonsAndNoAdministration({ ui }) {
  await ui.switchUser('support', 'secret');
  await ui.sees('compatible with RabbitMQ');
  assert.equal(await ui.page.getByRole('link', { name: 'Cluster', exact: true }).count(), 0);
  await ui.goTo('Admin', 'Policies');
  await ui.sees('^orders$');
  assert.equal(await ui.find('link', /Users|Add a policy/).count(), 0);

  await ui.goTo('Queues');
  await ui.follow('orders', 'orders');
  await ui.openTab('Messages');
  await ui.sees('You need the read permission');
  assert.equal(await ui.main.getByRole('button').count(), 0);
}

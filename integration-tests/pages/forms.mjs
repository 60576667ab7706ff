// A form keeps what was typed, and what it does not show.

import assert from 'node:assert/strict';
import { eventually } from './broker.mjs';
import { removeAll } from './scene.mjs';

/** @import { Test } from './main.mjs' */

const LARGEST = '9223372036854775807';
const RESTRICTED = { configure: '^$', write: '^a$', read: '^b$' };

async function addKey(ui, key, value, within) {
  await ui.fill({ 'Key to add': key }, within);
  await ui.press('Add key', within);
  await ui.find('textbox', key, within).pressSequentially(value);
}

/** @type {Test} */
export async function unitsAndLargeIntegersReachTheBroker({ ui, broker, review }) {
  const definition = async () => /"definition":(\{.*?\})/.exec(await broker.text('GET', 'policies/%2F/units'))[1];
  await ui.open('new-policy', 'New policy');
  await ui.fill({ Name: 'units', Pattern: '^units$' });
  await addKey(ui, 'max-length', LARGEST);
  await addKey(ui, 'max-length-bytes', '1.5MiB');
  await addKey(ui, 'message-ttl', '1 hour');
  await ui.press('Save');
  await ui.sees(/^message-ttl: expected a duration/);
  await ui.fill({ 'message-ttl': '1h' });
  await ui.sees('3,600,000 milliseconds');
  await review('policy-units');
  await ui.press('Save');
  await ui.isOn('Policies');
  const expected = `{"max-length":${LARGEST},"max-length-bytes":1572864,"message-ttl":3600000}`;
  assert.equal(await definition(), expected);

  await ui.sees(LARGEST);
  await ui.follow('units', 'units');
  assert.equal(await ui.find('textbox', 'message-ttl').inputValue(), '1h');
  await ui.fill({ Priority: 3 });
  await ui.press('Save');
  await ui.isOn('Policies');
  assert.equal(await definition(), expected);

  await ui.open('limits', 'Limits');
  await ui.press('Limit a virtual host');
  await ui.submit('Add', { Limit: 'max-message-size', Value: '10MiB' });
  await ui.find('cell', '10MiB').waitFor();
  await review('limits');
  await ui.press('Edit max-message-size of /');
  await ui.submit('Save', { Value: '20MB' });
  await ui.find('cell', '20MB').waitFor();
  assert.deepEqual((await broker.api('GET', 'vhost-limits/%2F'))[0].value, { 'max-message-size': 20_000_000 });
  await removeAll({ ui, broker }, 'policies/%2F/units', 'vhost-limits/%2F/max-message-size');
}

/** @type {Test} */
export async function aPublishedMessageIsWhatWasTyped({ ui, broker }) {
  await broker.api('PUT', 'queues/%2F/typed', { durable: true });
  await ui.open('queues/%2F/typed/messages', 'typed');
  await ui.main.getByText('Publish a message').click();
  await ui.fill({ 'Headers (JSON)': '{"id": 1234567890123456789}' });
  ui.expectedRefusals.add(/publish$/);
  for (const [properties, said] of [
    ['{"contenttype": "a"}', '"contenttype" is not one of'],
    ['{"headers": {}}', 'is set by the field Headers'],
    ['{"expiration": 5}', 'expiration must be a string'],
    ['{"type": "bill"}', /^Published$/],
  ]) {
    await ui.fill({ 'Other properties (JSON)': properties });
    await ui.press('Publish');
    await ui.sees(said);
  }
  const messages = ui.find('list', 'Messages');
  await messages.locator('summary').click();
  await messages.getByText(/^\d headers?$/).click();
  await ui.find('row', 'id 1234567890123456789', messages).waitFor();
  const stored = await broker.text('GET', 'queues/%2F/typed/peek');
  assert.match(stored, /"id":1234567890123456789\b/);
  assert.deepEqual(JSON.parse(stored).map(({ message }) => message.properties.type), ['bill']);
  await removeAll({ ui, broker }, 'queues/%2F/typed');
}

/** @type {Test} */
export async function addingNeverOverwrites({ ui, broker }) {
  await broker.api('PUT', 'vhosts/kept', { description: 'Kept', tags: 'a', default_queue_type: 'quorum' });
  await broker.api('PUT', 'users/kept', { password: 'secret', tags: [] });
  await broker.api('PUT', 'permissions/kept/kept', RESTRICTED);
  await broker.api('PUT', 'topic-permissions/kept/kept', { ...RESTRICTED, exchange: 'amq.topic' });
  await broker.api('PUT', 'user-limits/kept/max-queues', { value: 5 });
  await broker.api('PUT', 'queues/%2F/kept', { durable: true, arguments: { 'x-queue-type': 'quorum' } });
  await broker.api('PUT', 'exchanges/%2F/kept', { durable: true, type: 'direct' });
  const state = async () => [await broker.api('GET', 'definitions'), await broker.api('GET', 'user-limits')];
  const before = await state();
  for (const [address, title, button, caption, values] of [
    ['vhosts', 'Virtual hosts', 'Add a virtual host', 'Add', { Name: 'kept' }],
    ['vhosts/kept', 'kept', 'Add permissions', 'Add', { User: 'kept' }],
    ['vhosts/kept', 'kept', 'Add topic permissions', 'Add', { User: 'kept' }],
    ['limits', 'Limits', 'Limit a user', 'Add', { User: 'kept', Limit: 'max-queues', Value: 9 }],
    ['queues', 'Queues', 'Declare a queue', 'Declare', { Name: 'kept' }],
    ['exchanges', 'Exchanges', 'Declare an exchange', 'Declare', { Name: 'kept' }],
  ]) {
    await ui.open(address, title);
    await ui.press(button);
    await ui.submit(caption, values);
    await ui.isRefused('already');
  }
  assert.deepEqual(await state(), before);
  await removeAll({ ui, broker }, 'vhosts/kept', 'users/kept', 'queues/%2F/kept', 'exchanges/%2F/kept');
}

/** @type {Test} */
export async function savingOverAnotherChangeIsAConflict({ ui, broker }) {
  const shovel = { 'src-uri': 'amqp:///shared', 'src-queue': 'in', 'dest-uri': 'amqp:///shared', 'dest-queue': 'out' };
  const policy = { pattern: '^none$', definition: { 'max-length': 1 } };
  await broker.api('PUT', 'vhosts/shared', {});
  await broker.api('PUT', 'users/shared', { password: 'secret', tags: [] });
  await broker.api('PUT', 'permissions/shared/shared', RESTRICTED);
  await broker.api('PUT', 'parameters/shovel/shared/shared', { value: shovel });
  await broker.api('PUT', 'policies/shared/shared', policy);
  await broker.api('PUT', 'queues/shared/shared', { durable: true });
  for (const [address, title, button, caption, path, theirs] of [
    ['vhosts/shared', 'shared', 'Edit virtual host shared', 'Save', 'vhosts/shared', { description: 'Theirs' }],
    ['users/shared', 'shared', 'Edit user shared', 'Save', 'users/shared', { password: 'theirs', tags: [] }],
    ['users/shared', 'shared', 'Edit permissions of shared in shared', 'Save', 'permissions/shared/shared', { ...RESTRICTED, read: '^$' }],
    ['shovels', 'Shovels', 'Edit shovel shared', 'Save', 'parameters/shovel/shared/shared', { value: { ...shovel, 'dest-queue': 'theirs' } }],
    ['queues/shared/shared/settings', 'shared', 'Change arguments', 'Change', 'queues/shared/shared/arguments', { arguments: { 'x-max-length': 7 } }],
  ]) {
    await ui.open(address, title);
    await ui.find('button', button).press('Enter');
    await ui.dialog.waitFor();
    await broker.api('PUT', path, theirs);
    await ui.press(caption, ui.dialog);
    await ui.isRefused('Somebody else has changed this');
  }
  await ui.open('policies/shared/shared', 'shared');
  await ui.fill({ 'max-length': 2 });
  await broker.api('PUT', 'policies/shared/shared', { ...policy, priority: 9 });
  await ui.press('Save');
  await ui.sees('Somebody else has changed this');

  const read = (path) => broker.api('GET', path);
  assert.deepEqual([
    (await read('vhosts/shared')).description, (await read('permissions/shared/shared')).read, (await read('policies/shared/shared')).priority,
    (await read('parameters/shovel/shared/shared')).value['dest-queue'], (await read('queues/shared/shared')).arguments['x-max-length'],
  ], ['Theirs', '^$', 9, 'theirs', 7]);
  await removeAll({ ui, broker }, 'vhosts/shared', 'users/shared');
}

/** @type {Test} */
export async function aVirtualHostKeepsTheDefaultQueueTypeOfTheBroker({ ui, broker }) {
  await ui.open('vhosts', 'Virtual hosts');
  await ui.press('Add a virtual host');
  await ui.submit('Add', { Name: 'plain' });
  await ui.follow('plain', 'plain');
  for (const [values, hasType] of [[{}, false], [{ 'Default queue type': 'classic' }, true], [{}, true]]) {
    await ui.press('Edit virtual host plain');
    await ui.submit('Save', values);
    await ui.dialog.waitFor({ state: 'detached' });
    assert.equal((await broker.api('GET', 'vhosts/plain')).has_default_queue_type, hasType);
  }
  await ui.press('Delete virtual host plain');
  ui.expectedRefusals.add(/vhosts\/plain/);
  await ui.press('Delete', ui.dialog);
  await ui.isOn('Virtual hosts');
}

/** @type {Test} */
export async function theLastAdministratorStaysOne({ ui, broker, review }) {
  await ui.open('users', 'Users');
  await ui.press('Add a user');
  await ui.submit('Add', { Name: 'a:b', 'Tag management': true });
  await review('user-tags');
  await ui.isRefused('colon');
  ui.expectedRefusals.add(/users\/guest$/);
  await ui.follow('guest', 'guest');
  await ui.press('Edit user guest');
  await ui.submit('Save', { 'Tag administrator': false });
  await ui.isRefused('no administrator could log in');
  await ui.press('Delete user guest');
  await ui.sees('shovels and upstreams', ui.dialog);
  await ui.press('Delete', ui.dialog);
  await ui.isTold('no administrator could log in');
  assert.deepEqual((await broker.api('GET', 'users/guest')).tags, ['administrator']);
}

/** @type {Test} */
export async function anOverrideEndsByItself({ ui, broker }) {
  const limit = async () => (await broker.api('GET', 'queues/%2F/brief/settings')).settings.find(({ key }) => key === 'max-length')?.value ?? null;
  await broker.api('PUT', 'queues/%2F/brief', { durable: true, arguments: { 'x-capacity-messages': 5 } });
  await ui.open('queues/%2F/brief/settings', 'brief');
  await ui.press('Override a setting');
  await addKey(ui, 'capacity-messages', '50', ui.dialog);
  ui.expectedRefusals.add(/overrides\/capacity-messages/);
  await ui.press('Override', ui.dialog);
  await ui.isRefused('“Change arguments” on the tab Settings');

  await ui.press('Override a setting');
  await addKey(ui, 'max-length', '70', ui.dialog);
  await ui.submit('Override', { 'Ends after': '10s' });
  await ui.sees(/^in \d+ s$/, ui.find('region', 'Overrides'));
  assert.equal(await limit(), 70);
  await ui.find('region', 'Overrides').waitFor({ state: 'detached' });
  assert.equal(await limit(), null);
  await eventually(async () => assert.ok((await broker.api('GET', 'policies')).every(({ name }) => !name.includes('brief'))));
  await removeAll({ ui, broker }, 'queues/%2F/brief');
}

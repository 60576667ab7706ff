// A flood, a poison message and an expired message are each explained in the browser alone. In a cluster,
// the browser's node neither leads the queue nor has the clients.

import assert from 'node:assert/strict';
import { eventually } from './broker.mjs';
import { amqp } from './packages.mjs';
import { HOSTILE_NAME } from './scene.mjs';

/** @import { Broker } from './broker.mjs' */
/** @import { Test } from './main.mjs' */
/** @import { Operator } from './operator.mjs' */

const FLOOD = 500;
const HOSTILE_ID = '<img src=x onerror=alert(2)>&queue=+1';

/**
 * Declares a quorum queue that the last node leads.
 * @param {Broker} broker
 * @param {string} queue
 * @param {Record<string, unknown>} [settings]
 */
async function declare({ api, nodes }, queue, settings) {
  const own = `%2F/${encodeURIComponent(queue)}`;
  await api('PUT', `queues/${own}`, { durable: true, arguments: { 'x-queue-type': 'quorum', ...settings } });
  if (nodes.length > 1) {
    const node = (await api('GET', 'cluster/nodes')).at(-1).name;
    assert.notEqual(node, (await api('GET', 'overview')).node);
    await eventually(async () => {
      await api('POST', `queues/quorum/${own}/leader`, { node });
      assert.equal((await api('GET', `queues/${own}`)).leader, node);
    });
  }
}

/**
 * Runs a client with this connection name, which has gone when the browser looks.
 * @param {Broker} broker
 * @param {string} name
 * @param {(channel: import('amqplib').ConfirmChannel) => unknown} work
 */
async function runClient({ nodes }, name, work) {
  const connection = await amqp.connect((nodes[1] ?? nodes[0]).amqp, { noDelay: true, clientProperties: { connection_name: name } });
  const channel = await connection.createConfirmChannel();
  await work(channel);
  await channel.waitForConfirms();
  await channel.close();
  await connection.close();
}

/**
 * @param {Operator} ui
 * @param {string} queue
 */
export async function openQueue(ui, queue) {
  await ui.goTo('Queues');
  await ui.follow(queue, queue);
}

/**
 * Searches until the summary has this text, because a removal takes a moment to reach the other nodes.
 * @param {Operator} ui
 * @param {Record<string, string | number>} values
 * @param {string} summary
 */
async function search(ui, values, summary) {
  await ui.fill(values);
  await eventually(async () => {
    await ui.press('Search');
    const status = await ui.main.getByText(/^Finished:/).textContent();
    assert.ok(status.startsWith(`Finished: ${summary}`), status);
  });
  assert.equal(await ui.main.locator('img').count(), 0);
}

/**
 * Deletes a queue whose page is open. The page may ask for it once more before the next test leaves it.
 * @param {Parameters<Test>[0]['ui']} ui
 * @param {Parameters<Test>[0]['broker']} broker
 * @param {string} queue
 */
async function deleteShownQueue(ui, broker, queue) {
  ui.expectedRefusals.add(new RegExp(`/%2F/${queue}\\b`));
  await broker.api('DELETE', `queues/%2F/${queue}`);
}

/** @type {Test} */
export async function aFloodIsTracedToItsPublisher({ ui, broker, review }) {
  await declare(broker, 'imports');
  await runClient(broker, HOSTILE_NAME, (channel) => {
    for (let row = 0; row < FLOOD; row += 1) {
      channel.sendToQueue('imports', Buffer.from('row'));
    }
  });
  await runClient(broker, 'back-office', (channel) => channel.sendToQueue('imports', Buffer.from('urgent'), { headers: { job: '7' } }));

  await openQueue(ui, 'imports');
  const largest = ui.find('region', /^Main publishers/).locator('tbody tr').first();
  for (const text of ['guest', HOSTILE_NAME, new RegExp(`^${FLOOD}$`)]) {
    await ui.sees(text, largest);
  }
  await review('incident-flood');

  await ui.follow('Find a message', 'Find a message');
  await search(ui, { Header: 'job=7', 'Depth per queue': FLOOD }, '0 messages');
  await ui.sees('raise the depth', ui.find('region', 'Not covered'));
  await review('incident-flood-search');
  await search(ui, { 'Depth per queue': '' }, '1 message');
  await ui.sees('Waits for a consumer');
}

/** @type {Test} */
export async function aPoisonMessageIsTracedToItsConsumerAndItsDeadLetterQueue({ ui, broker, review }) {
  const target = '<img src=x> failed';
  await declare(broker, target);
  await declare(broker, 'labels', { 'x-delivery-limit': 1, 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': target });
  await runClient(broker, HOSTILE_NAME, async (channel) => {
    await channel.consume('labels', (message) => channel.reject(message, true), { consumerTag: 'printer' });
    channel.sendToQueue('labels', Buffer.from('not a label'), { messageId: HOSTILE_ID });
    await eventually(async () => assert.equal((await channel.checkQueue(target)).messageCount, 1));
  });

  await ui.goTo('Overview');
  await ui.goTo('Search', 'Find a message');
  await search(ui, { 'Message ID': HOSTILE_ID }, '1 message and 1 removal');
  for (const text of ['labels', HOSTILE_ID, 'delivery-limit', HOSTILE_NAME, target]) {
    await ui.sees(text, ui.find('region', 'Removed'));
  }
  // The address repeats the search.
  await ui.page.reload();
  await ui.sees(HOSTILE_ID, ui.main.getByRole('article').locator('summary').first());
  await ui.main.getByText('not a label').click();
  await ui.sees('printer');
  await review('incident-poison');
  await ui.follow(target, target, ui.main.getByRole('article'));
}

/** @type {Test} */
export async function anExpiredMessageIsTracedToItsTimeToLive({ ui, broker, review }) {
  await declare(broker, 'quotes', { 'x-message-ttl': 60 });
  await runClient(broker, 'pricing', (channel) => channel.sendToQueue('quotes', Buffer.from('9.90'), { correlationId: HOSTILE_ID }));

  await openQueue(ui, 'quotes');
  await ui.follow('Find a message', 'Find a message');
  await search(ui, { 'Correlation ID': HOSTILE_ID }, '0 messages and 1 removal');
  for (const text of [HOSTILE_ID, 'expired', 'message-ttl']) {
    await ui.sees(text, ui.find('region', 'Removed'));
  }
  await review('incident-expired');
}

/** @type {Test} */
export async function aStuckWorkerIsTracedToItsTimeout({ ui, broker, review }) {
  await declare(broker, 'thumbnails', { 'x-consumer-timeout': 200, 'x-consumer-timeout-action': 'cancel' });
  await runClient(broker, 'resizer\u202egpj', async (channel) => {
    channel.sendToQueue('thumbnails', Buffer.from('huge'));
    await new Promise((resolve) => {
      channel.consume('thumbnails', (message) => message ?? resolve(undefined));
    });
  });
  await openQueue(ui, 'thumbnails');
  await ui.sees('1 consumer timeout in the last hour');
  await ui.sees('resizer\\u{202e}gpj', ui.find('region', 'Recent incidents'));
  await ui.sees((await broker.api('GET', 'overview')).node, ui.page.locator('#node'));
  await review('incident-stuck-worker');
  await deleteShownQueue(ui, broker, 'thumbnails');
}

/** @type {Test} */
export async function aBlockedQueueIsOverriddenAndItsArgumentsAreChanged({ ui, broker, review }) {
  const own = 'queues/%2F/exports';
  await declare(broker, 'exports', { 'x-message-ttl': 600_000 });
  await broker.api('PUT', 'policies/%2F/exports', { pattern: '^exports$', definition: { 'capacity-messages': 5, 'delivery-limit': 3 } });
  const flood = runClient(broker, 'exporter', (channel) => {
    for (let row = 0; row < FLOOD; row += 1) {
      channel.sendToQueue('exports', Buffer.from('row'));
    }
  });
  await openQueue(ui, 'exports');
  await ui.press('Override a setting');
  await ui.fill({ 'Key to add': 'capacity-messages' }, ui.dialog);
  await ui.press('Add key', ui.dialog);
  await ui.fill({ 'capacity-messages': 2 * FLOOD }, ui.dialog);
  await review('incident-override-dialog');
  await ui.press('Override', ui.dialog);
  await ui.isTold('Overrode capacity-messages of queue exports');
  await flood;
  assert.equal((await broker.api('GET', own)).effective_policy_definition['delivery-limit'], 3);

  await ui.openTab('Settings');
  await ui.sees('policy override:exports:capacity-messages');
  await ui.press('Change arguments');
  await ui.fill({ 'x-message-ttl': 900_000 }, ui.dialog);
  await ui.press('Change', ui.dialog);
  await ui.isTold('Changed the arguments of queue exports');
  await runClient(broker, HOSTILE_NAME, (channel) =>
    channel.assertQueue('exports', { arguments: { 'x-queue-type': 'quorum', 'x-message-ttl': 600_000 } }));
  await ui.sees(HOSTILE_NAME, ui.find('region', 'Clients that have declared them'));
  await review('incident-override');

  await ui.press('End the override of capacity-messages');
  await ui.isTold('Ended the override of capacity-messages');
  await ui.press('Stop accepting earlier arguments');
  await ui.press('Stop accepting them', ui.dialog);
  await ui.isTold('Stop accepting earlier arguments: done');
  const queue = await broker.api('GET', own);
  assert.deepEqual([queue.messages, queue.arguments['x-message-ttl'], queue.earlier_arguments], [FLOOD, 900_000, undefined]);
  await deleteShownQueue(ui, broker, 'exports');
  await broker.api('DELETE', 'policies/%2F/exports');
}

// Each staged problem is found from the overview, and fixed through the UI alone.

import assert from 'node:assert/strict';
import { eventually } from './broker.mjs';
import { openQueue } from './incidents.mjs';
import { CAPACITY, EXHAUSTED, HOSTILE_REASON, INVOICES, ORDERS, PREFETCH, REJECTED, failPayments } from './scene.mjs';

/** @import { Operator } from './operator.mjs' */
/** @import { Test } from './main.mjs' */

/**
 * @param {Operator} ui
 * @param {string} kind
 */
const problem = (ui, kind) => ui.find('list', 'Current problems').getByRole('listitem')
  .filter({ has: ui.page.getByText(kind, { exact: true }) });

/**
 * Follows a problem from the overview to its queue.
 * @param {Operator} ui
 * @param {string} kind
 * @param {string} queue
 */
async function investigate(ui, kind, queue) {
  await ui.goTo('Overview');
  await ui.follow(new RegExp(queue), queue, problem(ui, kind));
  await problem(ui, kind).waitFor();
}

/**
 * @param {Operator} ui
 * @param {string} kind
 */
async function isResolved(ui, kind) {
  await ui.goTo('Overview');
  await ui.find('list', 'Current problems').or(ui.main.getByText('No current problems')).waitFor();
  await problem(ui, kind).waitFor({ state: 'detached' });
}

/** @type {Test} */
export async function theOverviewListsEachProblem({ ui }) {
  await ui.goTo('Overview');
  for (const kind of ['Publishers blocked', 'Dead letters held', 'Consumer stuck']) {
    await ui.sees('Next step:', problem(ui, kind));
    await ui.sees(/for \d+ (s|min)/, problem(ui, kind));
  }
  await ui.sees(/^\d+ problems$/, ui.page.getByRole('banner'));
  await ui.goTo('Queues');
  await ui.sees('publishers blocked', ui.find('row', /orders/));
  await ui.sees('consumer stuck', ui.find('row', /invoices/));
}

/** @type {Test} */
export async function theDepthChartHasMarksShadingAndATooltip({ ui }) {
  await investigate(ui, 'Publishers blocked', 'orders');
  await ui.fill({ 'Chart range': 'Last minute' });
  const chart = ui.main.getByRole('figure').filter({ hasText: 'Queued messages' });
  for (const entry of [`Capacity ${CAPACITY}`, `Resume ${CAPACITY * 0.8}`, 'Publishers blocked']) {
    await ui.sees(entry, chart);
  }
  // The pointer must not choose the sample.
  await ui.page.mouse.move(0, 0);
  await ui.tabTo(chart.getByRole('group'));
  await ui.page.keyboard.press('ArrowRight');
  await ui.sees(/^Total 2\d\d$/, chart.getByRole('status'));
}

/** @type {Test} */
export async function anOverfullQueueIsFixedByRaisingItsCapacity({ ui, scene, review }) {
  await investigate(ui, 'Publishers blocked', 'orders');
  assert.ok(scene.counts.confirmedOrders < ORDERS);
  await ui.follow('Edit policy', 'orders');
  await ui.fill({ 'capacity-messages': 1000 });
  await ui.press('Preview');
  await ui.sees(`${CAPACITY} → 1000`, ui.find('region', '1 queue would change'));
  await review('policy-preview');
  assert.ok(scene.counts.confirmedOrders < ORDERS, 'a preview changes nothing');
  await ui.press('Save');
  await ui.isOn('Policies');
  await eventually(() => assert.equal(scene.counts.confirmedOrders, ORDERS));
  await isResolved(ui, 'Publishers blocked');
}

/** @type {Test} */
export async function aStuckConsumerIsFixedByClosingItsConnection({ ui, scene }) {
  await investigate(ui, 'Consumer stuck', 'invoices');
  const consumer = ui.find('row', /mailer-1.*invoice-mailer/);
  await ui.sees(`${PREFETCH} / ${PREFETCH}`, consumer);
  await ui.press(/^Close connection/, consumer);
  await ui.fill({ Reason: 'never acks' }, ui.dialog);
  await ui.press('Close connection', ui.dialog);
  await eventually(() => assert.match(scene.closed.get('invoice-mailer'), /never acks/));
  await ui.figure('Ready', INVOICES).waitFor();
  await isResolved(ui, 'Consumer stuck');
}

/** @type {Test} */
export async function heldDeadLettersAreReleasedExaminedAndRedriven({ ui, broker, scene, review }) {
  await investigate(ui, 'Dead letters held', 'payments');
  ui.expectedRefusals.add(/queues\/%2F\/payments\.dead$/);
  await ui.follow('payments.dead', 'payments.dead');
  await ui.sees('Not Found');
  await ui.press('Declare this queue');
  await ui.press('Declare', ui.dialog);
  await ui.figure('Ready', REJECTED + EXHAUSTED).waitFor();
  await isResolved(ui, 'Dead letters held');
  if (broker.nodes.length > 1) {
    // Only the leader knows the attempts and reasons of held dead letters, and on a busy machine it
    // may have changed since the start. New dead letters are not held.
    await broker.api('DELETE', 'queues/%2F/payments.dead/contents');
    await failPayments(scene.channel);
    await eventually(async () => assert.equal((await broker.api('GET', 'queues/%2F/payments.dead')).messages, REJECTED + EXHAUSTED));
  }

  await ui.follow('payments.dead', 'payments.dead', ui.find('region', 'Longest queues'));
  await ui.openTab('Dead letters');
  const messages = ui.find('list', 'Messages').locator('> li');
  /** @param {number} count */
  const listed = (count) => eventually(async () => assert.equal(await messages.count(), count));
  await ui.sees(HOSTILE_REASON, ui.find('region', `${REJECTED + EXHAUSTED} dead letters`));
  await listed(25);
  await review('queue-dead-letters-list');
  await ui.press('Next');
  await listed(REJECTED + EXHAUSTED - 25);

  await ui.press('Show delivery limit from payments');
  await listed(EXHAUSTED);
  await messages.first().getByText('3 attempts').click();
  await ui.sees('reject', ui.find('region', 'Delivery attempts'));
  await review('queue-dead-letters-message');

  await ui.press(`Show rejected from payments: ${HOSTILE_REASON}`);
  await listed(REJECTED);
  await ui.press('Redrive…');
  await ui.sees('Finished.', ui.dialog);
  await ui.sees(`${REJECTED} messages would be moved`, ui.dialog);
  await ui.sees('queue payments', ui.dialog);
  await review('redrive-dry-run');
  // This rate takes several requests.
  await ui.fill({ 'Messages per second': REJECTED - 5 }, ui.dialog);
  await ui.press('Redrive', ui.dialog);
  await ui.sees(`${REJECTED} messages moved`, ui.dialog);
  await ui.sees('Finished.', ui.dialog);
  await ui.press('Close dialog', ui.dialog);
  await eventually(async () => assert.equal((await broker.api('GET', 'queues/%2F/payments.dead')).messages, EXHAUSTED));
  await ui.press('Reload');
  await ui.find('region', `${EXHAUSTED} dead letters`).waitFor();

  await ui.press('Show delivery limit from payments');
  await listed(EXHAUSTED);
  await messages.first().getByRole('checkbox').check();
  await ui.press('Redrive…');
  await ui.press('Redrive', ui.dialog);
  await ui.sees('1 message moved', ui.dialog);
  await ui.press('Close dialog', ui.dialog);
  await eventually(async () => {
    assert.equal((await broker.api('GET', 'queues/%2F/payments')).messages_ready, REJECTED + 1);
    assert.equal((await broker.api('GET', 'queues/%2F/payments.dead')).messages, EXHAUSTED - 1);
  });
}

/** @type {Test} */
export async function aDropIsMarkedAndTheDefaultDeadLetterQueueIsRedriven({ ui, broker, scene: { channel } }) {
  for (const [queue, type] of [['receipts', 'classic'], ['refunds', 'quorum']]) {
    await channel.assertQueue(queue, {
      // An auto-delete queue drops a dead letter that has no route.
      autoDelete: type === 'classic',
      arguments: { 'x-queue-type': type, 'x-dead-letter-exchange': 'nowhere' },
    });
    channel.sendToQueue(queue, Buffer.from('x'));
    await channel.waitForConfirms();
    channel.reject(await channel.get(queue), false);
  }
  await investigate(ui, 'Messages dropped', 'receipts');
  await ui.sees('unrequested drop', ui.find('region', '1 message entered: 0 present, 1 removed'));

  await investigate(ui, 'Dead letters waiting', 'sluicemq.dead-letters');
  await ui.find('region', '1 dead letter').waitFor();
  await ui.press('Redrive…');
  await ui.press('Redrive', ui.dialog);
  await ui.sees('1 message moved', ui.dialog);
  await ui.press('Close dialog', ui.dialog);
  await eventually(async () => assert.equal((await broker.api('GET', 'queues/%2F/refunds')).messages_ready, 1));
  await isResolved(ui, 'Dead letters waiting');
}

/** @type {Test} */
export async function deadLettersAreFilteredAndRedrivenByPriority({ ui, broker, scene: { channel } }) {
  const classic = { 'x-queue-type': 'classic' };
  await channel.assertQueue('letters.dead', { arguments: classic });
  await channel.assertQueue('letters', { arguments: classic, deadLetterExchange: '', deadLetterRoutingKey: 'letters.dead' });
  for (const [priority, type] of /** @type {const} */ ([[0, 'bill'], [9, 'news'], [5, 'bill']])) {
    channel.sendToQueue('letters', Buffer.from(`${type} ${priority}`), { priority, type });
    await channel.waitForConfirms();
    channel.reject(await channel.get('letters'), false);
  }
  await eventually(async () => assert.equal((await broker.api('GET', 'queues/%2F/letters.dead/peek')).length, 3));
  await openQueue(ui, 'letters.dead');
  await ui.openTab('Dead letters');
  const messages = ui.find('list', 'Messages').locator('> li');
  for (const [values, count] of /** @type {const} */ ([
    [{ Priority: 0 }, 1],
    [{ Priority: '', 'Original routing key': 'letters.dead' }, 0],
    [{ Type: 'bill', 'Original routing key': 'letters' }, 2],
  ])) {
    await ui.fill(values);
    await ui.press('Filter');
    await eventually(async () => assert.equal(await messages.count(), count));
  }

  await ui.press('Redrive…');
  await ui.sees('Original routing key', ui.dialog);
  // This rate takes one request for each message.
  await ui.fill({ 'Messages per second': 1 }, ui.dialog);
  await ui.press('Redrive', ui.dialog);
  await ui.sees('2 messages moved', ui.dialog);
  await ui.sees('Finished.', ui.dialog);
  await ui.press('Close dialog', ui.dialog);
  /** @type {{message: {payload: string}}[]} */
  const rows = await broker.api('GET', 'queues/%2F/letters/peek');
  assert.deepEqual(rows.map(({ message }) => message.payload), ['bill 5', 'bill 0']);
  await ui.goTo('Overview');
  await channel.deleteQueue('letters');
  await channel.deleteQueue('letters.dead');
}

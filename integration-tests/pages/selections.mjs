// An action takes the messages that the list shows, and its question states their number.

import assert from 'node:assert/strict';
import { eventually } from './broker.mjs';
import { removeAll } from './scene.mjs';

/** @import { Test } from './main.mjs' */

const QUORUM = { 'x-queue-type': 'quorum' };

const listed = (ui, count) => eventually(async () => assert.equal(await ui.find('list', 'Messages').locator('> li').count(), count));

const holds = (broker, queue, payloads) => eventually(async () =>
  assert.deepEqual((await broker.api('GET', `queues/%2F/${queue}/peek?count=100`)).map(({ message }) => message.payload), payloads));

async function filter(ui, values, count) {
  await ui.fill(values);
  await ui.main.locator('form [aria-busy=true]').waitFor({ state: 'detached' });
  await ui.press('Filter');
  await listed(ui, count);
}

/** @type {Test} */
export async function aDiscardAndAMoveTakeTheListedMessages({ ui, broker, scene: { channel }, review }) {
  await channel.assertQueue('mixed', { arguments: QUORUM });
  await channel.assertQueue('aside', { arguments: QUORUM });
  const later = { 'x-opt-delivery-time': { '!': 'long', value: Date.now() + 3_600_000 } };
  for (const payload of ['a', 'b', 'c', 'later 1', 'later 2']) {
    channel.sendToQueue('mixed', Buffer.from(payload), { headers: { tenant: 'shop', ...(payload.startsWith('later') && later) } });
  }
  await channel.waitForConfirms();
  await ui.open('queues/%2F/mixed/messages', 'mixed');
  await filter(ui, { Header: 'tenant=shop', State: 'delayed' }, 2);
  await ui.press('Discard…');
  await ui.sees('2 waiting messages', ui.dialog);
  // This one matches, but was not counted.
  channel.sendToQueue('mixed', Buffer.from('later 3'), { headers: { tenant: 'shop', ...later } });
  await channel.waitForConfirms();
  await review('discard');
  await ui.press('Discard 2 messages', ui.dialog);
  await ui.sees('2 messages discarded', ui.dialog);
  await ui.press('Close dialog', ui.dialog);
  await holds(broker, 'mixed', ['a', 'b', 'c', 'later 3']);

  await filter(ui, { State: 'unacked' }, 0);
  await ui.press('Discard…');
  await ui.sees('0 waiting messages', ui.dialog);
  assert.equal(await ui.find('button', /^Discard/, ui.dialog).count(), 0);
  await ui.press('Close dialog', ui.dialog);

  await filter(ui, { State: 'ready', Skip: 2 }, 1);
  await ui.press('Move…');
  await ui.submit('Dry run', { Destination: 'aside' });
  await ui.sees('1 message would be moved', ui.dialog);
  await ui.press('Move', ui.dialog);
  await ui.sees('1 message moved', ui.dialog);
  await holds(broker, 'aside', ['c']);
  await holds(broker, 'mixed', ['a', 'b', 'later 3']);
  await ui.press('Close dialog', ui.dialog);
  await removeAll({ ui, broker }, 'queues/%2F/mixed', 'queues/%2F/aside');
}

/** @type {Test} */
export async function aGroupOfDeadLettersIsRedrivenAlone({ ui, broker, scene: { channel } }) {
  await channel.assertQueue('bills.dead', { arguments: QUORUM });
  await channel.assertQueue('bills', { arguments: QUORUM, deadLetterExchange: '', deadLetterRoutingKey: 'bills.dead' });
  for (const reason of ['', 'late', 'late again', 'late again']) {
    channel.sendToQueue('bills', Buffer.from(reason || 'none'));
    await channel.waitForConfirms();
    const message = await channel.get('bills');
    if (reason) {
      channel.publish('sluicemq.reason', '', Buffer.from(reason), { headers: { 'delivery-tag': message.fields.deliveryTag } });
    }
    channel.reject(message, false);
  }
  await holds(broker, 'bills.dead', ['none', 'late', 'late again', 'late again']);
  await ui.open('queues/%2F/bills.dead/dead-letters', 'bills.dead');
  for (const group of ['Show rejected from bills', 'Show rejected from bills: late']) {
    await ui.press(group);
    await listed(ui, 1);
    await ui.press('Redrive…');
    await ui.sees('1 message would be moved', ui.dialog);
    await ui.press('Redrive', ui.dialog);
    await ui.sees('1 message moved', ui.dialog);
    await ui.press('Close dialog', ui.dialog);
  }
  await holds(broker, 'bills', ['none', 'late']);
  await holds(broker, 'bills.dead', ['late again', 'late again']);
  await removeAll({ ui, broker }, 'queues/%2F/bills', 'queues/%2F/bills.dead');
}

/** @type {Test} */
export async function aHeaderSelectsTheSameMessagesAndTheListFollowsAPurge({ ui, broker, scene: { channel }, review }) {
  await channel.assertQueue('tries', { arguments: QUORUM });
  for (const [payload, attempt] of [['text', '3'], ['first', 3], ['second', 3], ['other', 4]]) {
    channel.sendToQueue('tries', Buffer.from(payload), { headers: { attempt } });
  }
  await channel.waitForConfirms();
  await ui.open('queues/%2F/tries/messages', 'tries');
  await filter(ui, { Header: 'attempt=3', Skip: 1 }, 1);
  await ui.press('Discard…');
  await ui.sees('1 waiting message', ui.dialog);
  await review('discard-header');
  await ui.press('Discard 1 message', ui.dialog);
  await holds(broker, 'tries', ['text', 'first', 'other']);
  await ui.press('Close dialog', ui.dialog);

  await filter(ui, { Header: '', Skip: '' }, 3);
  await eventually(async () => assert.equal((await broker.api('GET', 'queues/%2F/tries')).messages_ready, 3));
  await ui.press('Purge queue tries');
  await ui.sees('It has 3 ready messages now.', ui.dialog);
  await ui.press('Purge', ui.dialog);
  await listed(ui, 0);
  await holds(broker, 'tries', []);
  await removeAll({ ui, broker }, 'queues/%2F/tries');
}

// The end time of a pause, and retrying the waiting messages now.

import assert from 'node:assert/strict';

/** @import { Test } from './main.mjs' */

const HALF_HOUR_MS = 1_800_000;

/** @type {Test} */
export async function aPauseGetsAnEndAndAWaitingMessageIsRetried({ ui, broker, scene: { channel }, review }) {
  await channel.assertQueue('throttled', { arguments: { 'x-queue-type': 'quorum' } });
  channel.sendToQueue('throttled', Buffer.from('job'));
  await channel.waitForConfirms();
  const message = await channel.get('throttled');
  channel.publish('sluicemq.retry-after', '', Buffer.from('3600'), { headers: { 'delivery-tag': message.fields.deliveryTag } });
  channel.nack(message);
  assert.equal(await channel.get('throttled'), false);

  await ui.goTo('Queues');
  await ui.follow('throttled', 'throttled');
  await ui.press('Retry now');
  await ui.isTold('1 waiting message retried');
  assert.equal((await channel.checkQueue('throttled')).messageCount, 1);

  await ui.press('Pause');
  await ui.fill({ 'Ends after': '30m' }, ui.dialog);
  await ui.press('Pause', ui.dialog);
  await ui.sees(/^Resumes at /);
  const { paused_until_ms: end } = await broker.api('GET', 'queues/%2F/throttled');
  assert.ok(Math.abs(end - Date.now() - HALF_HOUR_MS) < 60_000, `the pause ends at ${end}`);
  await review();

  await ui.press('Change the pause');
  await ui.press('Pause', ui.dialog);
  await ui.main.getByText(/^Resumes at /).waitFor({ state: 'detached' });
  assert.equal((await broker.api('GET', 'queues/%2F/throttled')).state, 'paused');

  await ui.goTo('Overview');
  ui.expectedRefusals.add(/queues\/%2F\/throttled/);
  await channel.deleteQueue('throttled');
}

// The conversion of a classic queue: its plan, its progress, a cancellation and the switch.

import assert from 'node:assert/strict';
import { eventually } from './broker.mjs';
import { fillQueue, holdsCount, removeAll } from './scene.mjs';

/** @import { Test } from './main.mjs' */

/** @type {Test} */
export async function aConversionIsPlannedCancelledAndCompleted({ ui, broker, scene: { channel }, review }) {
  const read = () => broker.api('GET', 'queues/%2F/growing/conversion');
  // The switch waits for the delivery that a single active consumer holds.
  await channel.assertQueue('growing', { arguments: { 'x-queue-type': 'classic', 'x-single-active-consumer': true } });
  await fillQueue(channel, 'growing', 1);
  const held = Promise.withResolvers();
  const { consumerTag } = await channel.consume('growing', held.resolve);
  const message = await held.promise;

  await ui.open('queues/%2F/growing/settings', 'growing');
  await ui.press('Convert to a quorum queue');
  await ui.sees('Transient messages will be stored too.', ui.dialog);
  await ui.press('Cancel', ui.dialog);
  assert.deepEqual(await read(), { name: 'growing', type: 'classic' });

  await ui.press('Convert to a quorum queue');
  await ui.press('Convert', ui.dialog);
  await ui.sees('This queue is being converted to a quorum queue');
  await ui.sees('The copy has 1 of 1 message.');
  await review();
  await ui.press('Cancel the conversion');
  await ui.isTold('Cancelled the conversion of queue growing');
  assert.deepEqual(await read(), { name: 'growing', type: 'classic' });

  await channel.cancel(consumerTag);
  channel.ack(message);
  await fillQueue(channel, 'growing', 3);
  await ui.press('Convert to a quorum queue');
  await ui.press('Convert', ui.dialog);
  await eventually(async () => assert.equal((await read()).type, 'quorum'));
  await ui.sees(/Quorum queue/);
  assert.equal(await ui.find('button', 'Convert to a quorum queue').count(), 0);
  await holdsCount(broker, 'growing', 3);
  await removeAll({ ui, broker }, 'queues/%2F/growing');
}

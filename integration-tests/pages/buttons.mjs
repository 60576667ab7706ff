// A button is offered only if the broker may accept it, and a bulk action counts its messages.

import assert from 'node:assert/strict';
import { fillQueue, holdsCount, removeAll } from './scene.mjs';

/** @import { Test } from './main.mjs' */

/** @type {Test} */
export async function bulkActionsCountMessagesAndSpareBuiltInExchanges({ ui, broker, scene: { channel }, review }) {
  for (const [queue, count] of [['heap.a', 3], ['heap.b', 4]]) {
    await channel.assertQueue(queue);
    await fillQueue(channel, queue, count);
  }
  const unacked = await channel.get('heap.a');
  await holdsCount(broker, 'heap.a', 2);
  await holdsCount(broker, 'heap.b', 4);
  await ui.goTo('Queues');
  await ui.fill({ Search: 'heap.' });
  await ui.sees(/^2 of \d+ match$/);
  for (const [caption, total] of [['Purge', 6], ['Delete', 1]]) {
    await ui.fill({ 'Select all rows of this page': true });
    await ui.press(caption);
    await ui.sees(new RegExp(`^That is ${total} messages? now\\.$`), ui.dialog);
    await review(caption === 'Purge' ? 'queues-bulk-purge' : undefined);
    await ui.press(caption, ui.dialog);
    await ui.isTold(`${caption} 2 queues: done`);
    if (caption === 'Purge') {
      channel.nack(unacked);
      await holdsCount(broker, 'heap.a', 1);
      await holdsCount(broker, 'heap.b', 0);
    }
  }
  await ui.sees(/^0 of \d+ match$/);
  await ui.fill({ Search: '' });
  await ui.sees(/in total$/);

  await channel.assertExchange('heap', 'fanout');
  await ui.goTo('Exchanges');
  await ui.find('checkbox', 'Select heap in /').waitFor();
  assert.equal(await ui.find('checkbox', /^Select (amq\.|\(default\))/).count(), 0);
  await ui.follow('amq.direct', 'amq.direct');
  await ui.sees('Test routing');
  assert.equal(await ui.find('button', /^Delete/).count(), 0);
  await removeAll({ ui, broker }, 'exchanges/%2F/heap');
}

/** @type {Test} */
export async function permissionsDecideTheButtons({ ui, broker, scene: { channel } }) {
  for (const queue of ['mine', 'theirs']) {
    await channel.assertQueue(queue);
    await fillQueue(channel, queue, 2);
  }
  await broker.api('PUT', 'users/reader', { password: 'secret', tags: ['management'] });
  await broker.api('PUT', 'permissions/%2F/reader', { configure: '^$', write: '', read: '^mine$' });
  await ui.switchUser('reader', 'secret');
  const captions = (within) => within.getByRole('button').allTextContents();
  const header = ui.main.locator('.page-header');

  await ui.goTo('Queues');
  await ui.fill({ 'Select mine in /': true });
  assert.deepEqual([await captions(header), await captions(ui.find('group', 'Selected rows'))], [[], ['Purge', 'Clear selection']]);
  await ui.open('queues/%2F/theirs/messages', 'theirs');
  await ui.sees('You need the read permission');
  assert.deepEqual(await captions(ui.main), []);
  await ui.open('exchanges/%2F/amq.direct', 'amq.direct');
  await ui.sees('Test routing');
  assert.equal(await ui.main.getByText(/^(Publish a message|Add a binding)/).count(), 0);

  await ui.open('queues/%2F/mine/messages', 'mine');
  await ui.find('button', 'Discard…').waitFor();
  assert.deepEqual([await captions(header), await ui.find('button', 'Move…').count()], [['Purge'], 0]);
  await ui.press('Purge queue mine');
  await ui.press('Purge', ui.dialog);
  await holdsCount(broker, 'mine', 0);

  // A pattern that covers only another queue.
  await broker.api('PUT', 'permissions/%2F/reader', { configure: '^theirs$', write: '', read: '^mine$' });
  await ui.open('queues/%2F/theirs', 'theirs');
  await ui.find('button', 'Delete queue theirs').waitFor();
  assert.deepEqual(await captions(header), ['Pause', 'Retry now', 'Delete']);
  await ui.switchUser('guest', 'guest');
  await removeAll({ ui, broker }, 'users/reader', 'queues/%2F/mine', 'queues/%2F/theirs');
}

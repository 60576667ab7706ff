// Applications that log in with the provider's tokens, while its keys change and while it is down.

import assert from 'node:assert/strict';
import { eventually } from '../../../pages/broker.mjs';
import { amqp } from '../../../pages/packages.mjs';

/** @import { Context, Test } from './main.mjs' */

export const KEY_FETCH_INTERVAL_MS = 2000;

/**
 * @param {Context['broker']} broker
 * @param {string} token
 */
function connect(broker, token) {
  return amqp.connect(broker.nodes[0].amqp.replace('guest:guest', `app:${token}`));
}

/**
 * Sends a message through a queue that the application's scopes cover.
 * @param {Awaited<ReturnType<typeof connect>>} connection
 */
async function passMessage(connection) {
  const channel = await connection.createConfirmChannel();
  await channel.assertQueue('orders');
  channel.sendToQueue('orders', Buffer.from('one coffee'));
  await channel.waitForConfirms();
  const message = await channel.get('orders', { noAck: true });
  assert.equal(message && message.content.toString(), 'one coffee');
  await channel.close();
}

/**
 * @param {string} token
 * @param {string} kid
 */
function withKeyId(token, kid) {
  const header = Buffer.from(JSON.stringify({ alg: 'RS256', kid })).toString('base64url');
  return header + token.slice(token.indexOf('.'));
}

/** @type {Test} */
export async function keysAreDiscoveredAndRotated({ broker, provider }) {
  const before = await provider.applicationToken();
  const connection = await connect(broker, before);
  await passMessage(connection);

  provider.rotateKey();
  const after = await provider.applicationToken();
  await (await connect(broker, after)).close();
  await connection.updateSecret(Buffer.from(after), 'the key was rotated');
  await passMessage(connection);
  await connection.close();
  await assert.rejects(connect(broker, before), /ACCESS.REFUSED/);
}

/** @type {Test} */
export async function unknownKeysCauseFewFetches({ broker, provider }) {
  const token = await provider.applicationToken();
  const [fetches, started] = [provider.counts.keySets, Date.now()];
  for (let attempt = 0; attempt < 30; attempt += 1) {
    await assert.rejects(connect(broker, withKeyId(token, `unknown-${attempt}`)), /ACCESS.REFUSED/);
  }
  // One fetch may be the periodic one.
  const allowed = 2 + (Date.now() - started) / KEY_FETCH_INTERVAL_MS;
  assert.ok(provider.counts.keySets - fetches <= allowed, `${provider.counts.keySets - fetches} fetches`);
}

/** @type {Test} */
export async function clientsOutlastTheProvider({ broker, provider }) {
  const token = await provider.applicationToken();
  const connection = await connect(broker, token);
  const problems = async () => JSON.stringify(await broker.api('GET', 'problems'));
  await provider.whileDown(async () => {
    await eventually(async () => {
      await assert.rejects(connect(broker, withKeyId(token, 'new')), /ACCESS.REFUSED/);
      assert.match(await problems(), /failed to fetch the signing keys/);
    });
    await passMessage(connection);
    // The keys that the broker has stay in use.
    await (await connect(broker, token)).close();
  });
  await eventually(async () => assert.doesNotMatch(await problems(), /signing keys/));
  await connection.close();
}

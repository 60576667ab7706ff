// What the browser finds: an overfull queue, a stuck consumer, held dead letters and hostile names.

import assert from 'node:assert/strict';
import { eventually } from './broker.mjs';
import { amqp } from './packages.mjs';

/** A name that is markup, a URL escape and a path at once. */
export const HOSTILE_NAME = '<img src=x onerror=alert(1)> a/b%2F?#"é';
export const HOSTILE_BODY = '</pre><script>alert(1)</script> ünï\nsecond line';
export const HOSTILE_REASON = 'unknown customer <b>42</b>';

export const CAPACITY = 200;
export const ORDERS = 240;
export const INVOICES = 12;
export const PREFETCH = 5;
/** The dead letters that the application rejects with a reason, and those that reach the delivery limit. */
export const [REJECTED, EXHAUSTED] = [20, 10];

/** @typedef {Awaited<ReturnType<typeof stage>>} Scene */

/**
 * Publishes numbered messages.
 * @param {import('amqplib').ConfirmChannel} channel
 * @param {string} queue
 * @param {number} count
 * @param {(error: unknown) => void} [onConfirm]
 */
function publish(channel, queue, count, onConfirm) {
  for (let id = 0; id < count; id += 1) {
    const properties = { persistent: true, contentType: 'application/json', headers: { tenant: 'shop' } };
    channel.sendToQueue(queue, Buffer.from(JSON.stringify({ id, amount: 1999 + id })), properties, onConfirm);
  }
}

/**
 * Publishes to `payments` and fails every message. At first, its dead-letter queue does not exist.
 * @param {import('amqplib').ConfirmChannel} channel
 */
export async function failPayments(channel) {
  publish(channel, 'payments', REJECTED + EXHAUSTED);
  await channel.waitForConfirms();
  let failures = 0;
  const { consumerTag } = await channel.consume('payments', (message) => {
    const isRejected = JSON.parse(message.content).id < REJECTED;
    if (isRejected) {
      const headers = { 'delivery-tag': message.fields.deliveryTag };
      channel.publish('sluicemq.reason', '', Buffer.from(HOSTILE_REASON), { headers });
    }
    channel.reject(message, !isRejected);
    failures += 1;
  }, { consumerTag: 'payment-worker' });
  // A delivery limit of 2 allows three deliveries.
  await eventually(() => assert.equal(failures, REJECTED + 3 * EXHAUSTED));
  await channel.cancel(consumerTag);
}

/**
 * In a cluster, the clients use other nodes than the browser.
 * @param {import('./broker.mjs').Broker} broker
 */
export async function stage({ nodes, api }) {
  /** @type {import('amqplib').ChannelModel[]} */
  const connections = [];
  /** @type {Map<string, string>} The broker's reason for each connection that it has closed. */
  const closed = new Map();
  /** @param {string} name */
  async function connect(name) {
    const { amqp: url } = nodes[nodes.length === 1 ? 0 : 1 + (connections.length % (nodes.length - 1))];
    const connection = await amqp.connect(url, { noDelay: true, clientProperties: { connection_name: name } });
    connections.push(connection);
    // The event `close` has the error too.
    connection.on('error', () => {});
    connection.on('close', (error) => closed.set(name, error?.message));
    return connection.createConfirmChannel();
  }

  const quorum = { 'x-queue-type': 'quorum' };
  await api('PUT', 'policies/%2F/orders', {
    pattern: '^orders$', 'apply-to': 'queues', definition: { 'capacity-messages': CAPACITY, 'hold-timeout': 3_600_000 },
  });
  const channel = await connect(HOSTILE_NAME);
  await channel.assertQueue('orders', { arguments: quorum });
  await channel.assertQueue('invoices', { arguments: quorum });
  await channel.assertQueue('payments', { arguments: {
    ...quorum,
    'x-delivery-limit': 2,
    'x-dead-letter-exchange': '',
    'x-dead-letter-routing-key': 'payments.dead',
    'x-dead-letter-strategy': 'at-least-once',
  } });

  publish(channel, 'invoices', INVOICES);
  await channel.waitForConfirms();
  const stuck = await connect('invoice-mailer');
  await stuck.prefetch(PREFETCH);
  await stuck.consume('invoices', () => {}, { consumerTag: 'mailer-1' });

  const counts = { confirmedOrders: 0 };
  publish(await connect('web-shop'), 'orders', ORDERS, (error) => {
    counts.confirmedOrders += error ? 0 : 1;
  });

  await failPayments(channel);

  await channel.assertExchange('events', 'topic');
  await channel.bindQueue('invoices', 'events', 'invoice.#');
  await channel.assertExchange('reminders', 'x-delayed-message', { arguments: { 'x-delayed-type': 'direct' } });
  await channel.bindQueue('invoices', 'reminders', 'overdue');
  channel.publish('reminders', 'overdue', Buffer.from('second reminder'), { persistent: true, headers: { 'x-delay': 3_600_000 } });
  await channel.waitForConfirms();
  return { channel, counts, closed };
}

/**
 * Leaves the current page, and deletes objects that its last refresh may still ask for.
 * @param {Pick<import('./main.mjs').Context, 'ui' | 'broker'>} context
 * @param {string[]} paths
 */
export async function removeAll({ ui, broker }, ...paths) {
  await ui.goTo('Overview');
  for (const path of paths) {
    ui.expectedRefusals.add(new RegExp(RegExp.escape(path.slice(path.indexOf('/')))));
    await broker.api('DELETE', path);
  }
}

/**
 * Publishes messages, and waits until the queue has them.
 * @param {import('amqplib').ConfirmChannel} channel
 * @param {string} queue
 * @param {number} count
 */
export function fillQueue(channel, queue, count) {
  publish(channel, queue, count);
  return channel.waitForConfirms();
}

/**
 * Waits until a queue has this many ready messages.
 * @param {import('./broker.mjs').Broker} broker
 * @param {string} queue
 * @param {number} count
 */
export const holdsCount = (broker, queue, count) =>
  eventually(async () => assert.equal((await broker.api('GET', `queues/%2F/${queue}`)).messages_ready, count));

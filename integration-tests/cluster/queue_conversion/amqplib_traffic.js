'use strict';
// An amqplib publisher and worker that run until standard input ends, and never reconnect.
//
// Usage: node amqplib_traffic.js QUEUE PUBLISHER_URL WORKER_URL
//
// It prints `running` once the worker has a backlog. It fails if a channel closes, a consumer is cancelled,
// a publish is not confirmed, or a confirmed message is missing or out of order. Nothing listens for the
// event `error`, so a close by the broker ends the process.

const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');
const amqplib = require('amqplib');

const [queue, publisherUrl, workerUrl] = process.argv.slice(2);
const BACKLOG = 1_000;
/** So many messages are in flight at a time. */
const BATCH = 20;
/** So many batches are published after standard input has ended. */
const BATCHES_AFTERWARDS = 5;
const [PUBLISH_PAUSE_MS, JOB_MS] = [40, 60];
/** The worker slows down to this while its backlog is small, so that it keeps one. */
const SLOW_JOB_MS = 250;
const PATIENCE_MS = 60_000;

let isStopping = false;
let [confirmed, expected, repeated, working] = [0, 0, 0, 0];

/** @param {import('amqplib').ConfirmChannel} channel */
async function publishBatch(channel) {
  await channel.assertQueue(queue, { arguments: { 'x-queue-type': 'classic' } });
  await channel.bindQueue(queue, 'amq.direct', queue);
  for (let number = confirmed; number < confirmed + BATCH; number += 1) {
    channel.publish('amq.direct', queue, Buffer.from(String(number)), { persistent: true, mandatory: true, messageId: String(number) });
  }
  await channel.waitForConfirms();
  confirmed += BATCH;
}

/** @param {import('amqplib').Channel} channel */
async function work(channel) {
  await channel.prefetch(BATCH);
  await channel.consume(queue, async (message) => {
    assert.ok(message, 'the broker has cancelled the consumer');
    const number = Number(message.content.toString());
    assert.equal(message.properties.messageId, String(number));
    assert.ok(number <= expected, `got ${number} before ${expected}`);
    if (number === expected) {
      expected += 1;
    } else {
      assert.ok(message.fields.redelivered, `${number} came again without its flag`);
      repeated += 1;
    }
    working += 1;
    if (!isStopping) {
      await sleep(confirmed - expected > BACKLOG ? JOB_MS : SLOW_JOB_MS);
    }
    channel.ack(message);
    working -= 1;
  });
}

async function main() {
  process.stdin.on('end', () => { isStopping = true; }).resume();
  const connections = [await amqplib.connect(publisherUrl), await amqplib.connect(workerUrl)];
  const [publisher, worker] = [await connections[0].createConfirmChannel(), await connections[1].createChannel()];
  publisher.on('return', (message) => assert.fail(`${message.content} was returned`));
  while (confirmed < BACKLOG) {
    await publishBatch(publisher);
  }
  await work(worker);
  console.log('running');
  for (let left = BATCHES_AFTERWARDS; left > 0; left -= Number(isStopping)) {
    await publishBatch(publisher);
    await sleep(PUBLISH_PAUSE_MS);
  }
  const deadline = Date.now() + PATIENCE_MS;
  while (expected < confirmed || working > 0) {
    assert.ok(Date.now() < deadline, `${expected} of ${confirmed} has not arrived`);
    await sleep(JOB_MS);
  }
  await worker.close();
  await Promise.all(connections.map((connection) => connection.close()));
  console.log(`${confirmed} confirmed and received, ${repeated} repeated`);
}

main();

'use strict';
// An amqplib worker that runs all its deliveries at once. `Worker` in scene.py describes the settings.
// amqplib returns nothing by itself: an uncaught error ends the process without a frame, and a deploy
// only closes the connection.

const { appendFileSync, existsSync } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const amqplib = require('amqplib');

const settings = JSON.parse(process.env.WORKER_SETTINGS);
const HOLD_POLL_MS = 200;
let isStopping = false;

function record(outcome, job) {
  appendFileSync(process.env.FRAMEWORK_RUNS, `${outcome} ${job}\n`);
}

async function run(job) {
  await sleep(1000 * settings.job_s * (0.5 + Math.random()));
  if (settings.is_broken || settings.bad.includes(job) || existsSync(settings.outage_file)) {
    record('failed', job);
    if (settings.fault === 'hang') await sleep(1000 * settings.hang_s);
    if (['kill', 'hang'].includes(settings.fault)) process.kill(process.pid, 'SIGKILL');
    if (settings.fault !== 'hold') throw new Error(`job ${job} failed`);
    while (existsSync(settings.outage_file)) await sleep(HOLD_POLL_MS);
  }
  record('done', job);
}

async function handle(channel, message) {
  try {
    await run(Number(message.properties.messageId));
    if (!isStopping) channel.ack(message);
  } catch (error) {
    if (isStopping) return;
    if (settings.fault === 'nack') channel.nack(message);
    else if (settings.fault === 'reject') channel.reject(message);
    else throw error;
  }
}

async function consume() {
  const connection = await amqplib.connect(process.env.FRAMEWORK_URL);
  const channel = await connection.createChannel();
  await channel.prefetch(settings.prefetch);
  await channel.consume('jobs', (message) => handle(channel, message));
  return connection;
}

const connections = Array.from({ length: settings.connections }, consume);
process.on('SIGTERM', async () => {
  isStopping = true;
  await Promise.all(connections.map(async (connection) => (await connection).close()));
  process.exit(0);
});

// The broker under test: one node or a cluster, on loopback with free ports and temporary data.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as pause } from 'node:timers/promises';

/** How long any condition may take. It is long because the machine may be busy. */
export const TIMEOUT_MS = 60_000;
const POLL_MS = 100;

/**
 * Repeats a check until it throws no more.
 * @param {() => unknown} check
 */
export async function eventually(check) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) {
        throw error;
      }
      await pause(POLL_MS);
    }
  }
}

/**
 * @typedef {object} Broker
 * @property {{amqp: string, http: string, https?: string}[]} nodes The URLs of each node, in the order of their numbers.
 * @property {(method: string, path: string, body?: unknown) => Promise<any>} api Calls the first node's API.
 * @property {(method: string, path: string, body?: unknown) => Promise<string>} text The same, without rounding integers.
 * @property {string[]} log
 * @property {() => Promise<void>} stop
 */

/**
 * @param {string} binaries The directory of `sluicemq` and `sluicectl`.
 * @param {number} nodeCount
 * @param {string[]} settings `KEY=VALUE` for a single node.
 * @returns {Promise<Broker>}
 */
export async function startBroker(binaries, nodeCount, settings = []) {
  const directory = mkdtempSync(join(tmpdir(), 'sluicemq-pages-'));
  const listeners = ['amqp', 'management', 'metrics'].flatMap((name) => ['--set', `listeners.${name}=127.0.0.1:0`]);
  const [program, args, readyLine] = nodeCount === 1
    ? ['sluicemq', ['--data-dir', join(directory, 'data'), ...listeners, ...settings.flatMap((setting) => ['--set', setting])], /^ready .*\bamqp=(?<amqp>\S+).*\bmanagement=(?<http>\S+)/]
    : ['sluicectl', ['dev', 'cluster', String(nodeCount)], /^amqp:\S+@(?<amqp>\S+) +# node (?<number>\d+),.*http:\/\/(?<http>\S+)/];
  const child = spawn(resolve(binaries, program), args, { cwd: directory, stdio: ['ignore', 'pipe', 'pipe'] });
  process.once('exit', () => {
    child.kill();
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  });
  const exited = once(child, 'exit');

  /** @type {Broker['nodes']} */
  const nodes = [];
  /** @type {string[]} */
  const log = [];
  await new Promise((ready, fail) => {
    const failure = (/** @type {string} */ what) => fail(new Error(`${program} ${what}:\n${log.join('\n')}`));
    exited.then(() => failure('has exited'), fail);
    setTimeout(() => failure('is not ready'), TIMEOUT_MS).unref();
    for (const input of [child.stdout, child.stderr]) {
      createInterface({ input }).on('line', (line) => {
        log.push(line);
        const { amqp, http, number = '1' } = readyLine.exec(line)?.groups ?? {};
        if (amqp) {
          // The nodes become ready in any order.
          const tls = /\bmanagement[_-]tls=(\S+)/.exec(line)?.[1];
          nodes[Number(number) - 1] = { amqp: `amqp://guest:guest@${amqp}`, http: `http://${http}/`, https: tls && `https://${tls}/` };
        }
        if (nodes.filter(Boolean).length === nodeCount) {
          ready(undefined);
        }
      });
    }
  });

  /** @type {Broker['text']} */
  async function text(method, path, body) {
    const headers = { authorization: `Basic ${btoa('guest:guest')}`, connection: 'close' };
    const response = await fetch(`${nodes[0].http}api/${path}`, { method, headers, body: JSON.stringify(body) });
    const answer = await response.text();
    assert.ok(response.ok, `${method} ${path}: ${response.status} ${answer}`);
    return answer;
  }
  /** @type {Broker['api']} */
  const api = (...request) => text(...request).then((answer) => (answer ? JSON.parse(answer) : undefined));
  async function stop() {
    // A node's data is thrown away, so it need not shut down. `sluicectl` stops its nodes however it ends.
    child.kill('SIGKILL');
    await exited;
  }
  return { nodes, api, text, log, stop };
}

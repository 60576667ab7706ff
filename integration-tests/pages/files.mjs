// What the pages say about the broker's own files.

import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { eventually } from './broker.mjs';
import { onSeparateBroker } from './operator.mjs';
import { amqp } from './packages.mjs';
import { fillQueue, holdsCount } from './scene.mjs';

/** @import { Test } from './main.mjs' */

function temporaryFiles() {
  const directory = mkdtempSync(join(tmpdir(), 'sluicemq-files-'));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }));
  /** Replaces a file at once, so that the broker never reads half of it. */
  function write(name, text) {
    writeFileSync(join(directory, 'next'), text);
    renameSync(join(directory, 'next'), join(directory, name));
  }
  return { directory, write };
}

const setOf = (name, definition) => `version: 2
name: ${name}
vhosts:
  /:
    policies:
      - {name: ${name}, pattern: '^${name}$', definition: {${definition}}}
`;

/** @type {Test} */
export function aBrokenSetIsShownAndAWaitingOneGetsConsent({ binaries }) {
  const { directory, write } = temporaryFiles();
  mkdirSync(join(directory, 'policies'));
  const writeSet = (name, definition) => write(`policies/${name}.yaml`, setOf(name, definition));
  writeSet('shop', 'max-length: 1000');
  writeSet('mail', 'max-length: 1000');
  return onSeparateBroker(binaries, 1, [`policies.path=${join(directory, 'policies')}`], async ({ ui, broker }) => {
    const connection = await amqp.connect(broker.nodes[0].amqp);
    // The broker is killed in the end.
    connection.on('error', () => {});
    const channel = await connection.createConfirmChannel();
    await channel.assertQueue('shop', { arguments: { 'x-queue-type': 'classic' } });
    await fillQueue(channel, 'shop', 50);
    const limitOf = async (name) => (await broker.api('GET', `policies/%2F/${name}`)).definition['max-length'];
    const state = ui.find('region', 'Policy files');
    await ui.open('policies', 'Policies');
    await ui.sees(/^in effect$/, state);

    writeSet('mail', 'max-lenght: 5');
    writeSet('shop', 'max-length: 48');
    await ui.sees(/set 'mail'.*max-lenght/s, state);
    await ui.follow('shop', 'shop');
    await ui.press("Consent to the set 'shop'");
    await ui.sees('drops 2 of 50 messages', ui.dialog);
    await fillQueue(channel, 'shop', 300);
    await eventually(async () => assert.match((await broker.api('GET', 'reload')).awaiting_consent[0].losses[0], /302 of 350/));
    ui.expectedRefusals.add(/policy-files\/consent/);
    await ui.press('Apply and accept the loss', ui.dialog);
    await ui.isTold('Nothing was applied');
    await ui.sees('drops 302 of 350 messages', state);
    await holdsCount(broker, 'shop', 350);

    await ui.press("Consent to the set 'shop'");
    await ui.sees('drops 302 of 350 messages', ui.dialog);
    await ui.press('Apply and accept the loss', ui.dialog);
    await ui.sees('max-length: 48');
    await holdsCount(broker, 'shop', 48);
    assert.deepEqual([await limitOf('shop'), await limitOf('mail')], [48, 1000]);
    writeSet('mail', 'max-length: 5');
    await ui.sees(/^in effect$/, state);
    assert.equal(await limitOf('mail'), 5);
  });
}

/** @type {Test} */
export function anUpstreamFromAFileIsListedWithoutButtons({ binaries }) {
  const { directory, write } = temporaryFiles();
  // No policy names this upstream, so nothing connects to it.
  write('federation.yaml', "upstreams:\n  - {name: east, uri: 'amqp://link:s3cret@east.invalid'}\n");
  return onSeparateBroker(binaries, 1, [`federation.path=${join(directory, 'federation.yaml')}`], async ({ ui, broker }) => {
    await ui.open('federation', 'Federation');
    const row = ui.find('row', /east.*from a file.*east\.invalid/);
    await row.waitFor();
    assert.equal(await row.getByRole('button').count(), 0);
    assert.doesNotMatch(await broker.text('GET', 'parameters/federation-upstream?file_links=true'), /s3cret/);
    assert.deepEqual(await broker.api('GET', 'parameters/federation-upstream'), []);
  });
}

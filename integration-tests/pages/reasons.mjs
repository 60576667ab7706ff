// An error is a sentence that names its place, and different names look different.

import assert from 'node:assert/strict';
import { removeAll } from './scene.mjs';

/** @import { Test } from './main.mjs' */

/** @type {Test} */
export async function reasonsNameTheFieldOrTheObject({ ui, broker }) {
  await broker.api('PUT', 'queues/%2F/source', { durable: true });
  const before = await broker.api('GET', 'definitions');
  ui.expectedRefusals.add(/source\/move\?|nobody|shovel\/%2F\/odd$/);
  for (const [address, title, button, caption, values, reason] of [
    ['queues/%2F/source/messages', 'source', 'Move…', 'Dry run', { Destination: 'nowhere' }, 'The queue "nowhere" does not exist.'],
    ['queues/%2F/source/messages', 'source', 'Move…', 'Dry run', { Destination: 'x', 'Maximum number of messages': '5k' }, /^Maximum number of messages: expected a whole number/],
    ['limits', 'Limits', 'Limit a user', 'Add', { User: 'nobody', Value: 1 }, 'The user "nobody" does not exist.'],
    ['permissions', 'Permissions', 'Add permissions', 'Add', { User: 'nobody' }, 'The user "nobody" or the virtual host "/" does not exist.'],
    ['shovels', 'Shovels', 'Add a shovel', 'Add', { Name: 'odd', 'Source queue': 'a', 'Destination queue': 'b', 'Other keys (JSON)': '{"speed": 1}' },
      /^These keys are not known here: speed\./],
  ]) {
    await ui.open(address, title);
    await ui.press(button);
    await ui.submit(caption, values);
    await ui.isRefused(reason);
  }

  await ui.open('definitions', 'Definitions');
  for (const [text, reason] of [
    ['{\n"queues": [}', /^new\.json is not valid JSON/],
    ['{"queues": {}}', '"queues" must be a list'],
    [await broker.text('GET', 'definitions/%2F'), 'Choose the virtual host to import it into'],
  ]) {
    await ui.main.getByLabel('Definitions file').setInputFiles({ name: 'new.json', mimeType: 'application/json', buffer: Buffer.from(text) });
    await ui.press('Preview');
    await ui.sees(reason);
  }
  assert.deepEqual(await broker.api('GET', 'definitions'), before);

  await ui.goTo('Queues');
  await ui.fill({ Regex: true, Search: 'orders(' });
  await ui.sees('Invalid regular expression');
  await ui.fill({ Regex: false, Search: '' });
  await ui.sees(/in total$/);
  await removeAll({ ui, broker }, 'queues/%2F/source');
}

/** @type {Test} */
export async function namesThatDifferInSpacesLookDifferent({ ui, broker, review }) {
  const names = new Map([['a b', 'a b'], ['a  b', 'a␣␣b'], ['a b ', 'a b␣'], [' a b', '␣a b'], ['a\u00a0b', 'a\\u{a0}b']]);
  const pathOf = (name) => `queues/%2F/${encodeURIComponent(name)}`;
  for (const name of names.keys()) {
    await broker.api('PUT', pathOf(name), { durable: true });
  }
  await ui.goTo('Queues');
  for (const shown of names.values()) {
    await ui.find('link', shown).waitFor();
  }
  await review('queues-spaces');
  await ui.follow('a b␣', 'a b␣');
  await ui.press(/^Delete queue/);
  await ui.sees('Delete the queue "a b␣"', ui.dialog);
  ui.expectedRefusals.add(/a%20b%20/);
  await ui.press('Delete', ui.dialog);
  await ui.isOn('Queues');
  names.delete('a b ');
  const left = (await broker.api('GET', 'queues')).map(({ name }) => name).filter((name) => /a\s+b/.test(name));
  assert.deepEqual(left.sort(), [...names.keys()].sort());
  await removeAll({ ui, broker }, ...left.map(pathOf));
}

/** @type {Test} */
export async function aBindingWithADotIsRemoved({ ui, broker }) {
  const bindings = 'bindings/%2F/e/amq.direct/q/dotted';
  await broker.api('PUT', 'queues/%2F/dotted', { durable: true });
  await broker.api('POST', bindings, { routing_key: '.' });
  await ui.open('queues/%2F/dotted/bindings', 'dotted');
  await ui.press(/^Unbind/);
  await ui.press('Unbind', ui.dialog);
  await ui.find('link', 'amq.direct').waitFor({ state: 'detached' });
  assert.deepEqual(await broker.api('GET', bindings), []);
  await removeAll({ ui, broker }, 'queues/%2F/dotted');
}

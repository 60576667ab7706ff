// What the pages of other origins can do with a login that the browser has stored.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { startBroker } from './broker.mjs';
import { findChromium, openBrowser } from './operator.mjs';

/** @import { Test } from './main.mjs' */

/** Serves an empty page. */
async function startSite() {
  const server = createServer((_request, response) => response.writeHead(200, { 'content-type': 'text/html' }).end());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return { origin: `http://127.0.0.1:${server.address().port}`, server };
}

/** @type {Test} */
export async function theWildcardOriginGetsNoStoredLogin({ binaries }) {
  const [listed, other] = await Promise.all([startSite(), startSite()]);
  const broker = await startBroker(binaries, 1, [`management.cors_allow_origins=*,${listed.origin}`]);
  const whoami = `${broker.nodes[0].http}api/whoami`;
  const { page, close } = await openBrowser(findChromium());
  async function userSeenBy({ origin }, options) {
    await page.goto(origin);
    return page.evaluate(
      (request) => fetch(...request).then(async (answer) => (answer.ok ? (await answer.json()).name : answer.status), () => 'blocked'),
      [whoami, options],
    );
  }
  try {
    await page.goto(whoami.replace('//', '//guest:guest@'));
    assert.equal(await userSeenBy(listed, { credentials: 'include' }), 'guest');
    assert.equal(await userSeenBy(other, { credentials: 'include' }), 'blocked');
    assert.equal(await userSeenBy(other, {}), 401);
    assert.equal(await userSeenBy(other, { headers: { authorization: `Basic ${btoa('guest:guest')}` } }), 'guest');
  } finally {
    await close();
    await broker.stop();
    listed.server.close();
    other.server.close();
  }
}

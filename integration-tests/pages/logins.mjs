// The UI on the TLS listener, with a password and with single sign-on at a stand-in provider.
// clients/logins/oauth2 tests renewals and refusals against a real one.

import assert from 'node:assert/strict';
import { createHash, generateKeyPairSync, randomUUID, sign } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { eventually, startBroker } from './broker.mjs';
import { createCertificates } from './certificates.mjs';
import { findChromium, openBrowser } from './operator.mjs';

/** @import { Test } from './main.mjs' */

/** Logs in everybody as alice, and redeems a code only with the verifier of its challenge. */
async function startProvider({ cert, key }) {
  const { privateKey, publicKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  const challenges = new Map();
  function accessToken() {
    const scope = 'sluicemq.tag:management sluicemq.configure:*/* sluicemq.read:*/* sluicemq.write:*/*';
    const claims = { iss: issuer, aud: 'sluicemq', sub: 'alice', exp: Math.floor(Date.now() / 1000) + 3600, scope };
    const signed = [{ alg: 'RS256', kid: 'only' }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
    return `${signed}.${sign('sha256', Buffer.from(signed), privateKey).toString('base64url')}`;
  }
  const server = createServer({ cert, key }, async (request, response) => {
    const { pathname, searchParams: query } = new URL(request.url, issuer);
    const answer = (status, body) => response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
    if (pathname === '/authorize') {
      const code = randomUUID();
      challenges.set(code, query.get('code_challenge'));
      response.writeHead(302, { location: `${query.get('redirect_uri')}?${new URLSearchParams({ code, state: query.get('state') })}` }).end();
    } else if (pathname === '/token') {
      const form = new URLSearchParams(await text(request));
      const isProven = challenges.get(form.get('code')) === createHash('sha256').update(form.get('code_verifier') ?? '').digest('base64url');
      answer(isProven ? 200 : 400, isProven ? { access_token: accessToken(), token_type: 'Bearer', expires_in: 3600 } : { error: 'invalid_grant' });
    } else if (pathname === '/keys') {
      answer(200, { keys: [{ ...publicKey.export({ format: 'jwk' }), kid: 'only', use: 'sig', alg: 'RS256' }] });
    } else {
      answer(200, { issuer, jwks_uri: `${issuer}/keys`, authorization_endpoint: `${issuer}/authorize`, token_endpoint: `${issuer}/token` });
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const issuer = `https://127.0.0.1:${server.address().port}`;
  return { issuer, server };
}

/** @type {Test} */
export async function theTlsListenerServesTheUiAndSingleSignOn({ binaries }) {
  const directory = mkdtempSync(join(tmpdir(), 'sluicemq-logins-'));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }));
  const { issuer, server } = await startProvider(createCertificates(directory));
  const broker = await startBroker(binaries, 1, [
    'listeners.management_tls=127.0.0.1:0',
    `tls.certificate=${join(directory, 'server.pem')}`,
    `tls.private_key=${join(directory, 'server.key')}`,
    'auth.backends=internal,oauth2',
    'auth_oauth2.resource_server_id=sluicemq',
    `auth_oauth2.issuer=${issuer}`,
    `auth_oauth2.authorities=${join(directory, 'ca.pem')}`,
    'auth_oauth2.timeout=30s',
    'management_oauth2.enabled=true',
    'management_oauth2.hide_login_form=false',
    'management_oauth2.client_id=web-ui',
  ]);
  const { https } = broker.nodes[0];
  const ui = await openBrowser(findChromium(), https, issuer);
  async function declaresAs(user) {
    await ui.isOn('Queues');
    await ui.sees(user, ui.page.locator('#user'));
    await ui.press('Declare a queue');
    await ui.submit('Declare', { Name: `of-${user}` });
    await ui.isOn(`of-${user}`);
    await eventually(async () => assert.ok((await broker.api('GET', 'audit'))
      .some((record) => record.event === 'queue.created' && record.object === `of-${user}` && record.user === user)));
  }
  try {
    const response = await ui.page.goto(`${https}#/queues`);
    assert.match((await response.securityDetails()).protocol, /^TLS/);
    await ui.press('Log in with single sign-on', ui.page.locator('#login'));
    await declaresAs('alice');
    assert.doesNotMatch(ui.page.url(), /code=/);

    // A refresh can start between the logout and the reload that follows it.
    ui.expectedRefusals.add(/api/);
    await ui.goTo('Queues');
    await Promise.all([ui.page.waitForEvent('load'), ui.press('Log out', ui.page.getByRole('banner'))]);
    await ui.page.getByLabel('User').click();
    await ui.logIn('guest', 'guest');
    await declaresAs('guest');
    assert.deepEqual(ui.faults, []);
  } finally {
    await ui.close();
    await broker.stop();
    server.close();
  }
}

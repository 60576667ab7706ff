// Tests OAuth 2 logins against a real provider. Start it with `integration-tests/run --full --only logins`.
//
//   BINARIES_DIR             the directory of sluicemq
//   SLUICEMQ_TEST_CHROMIUM   the browser, if it is not on the PATH

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { startBroker } from '../../../pages/broker.mjs';
import { findChromium } from '../../../pages/operator.mjs';
import * as applications from './applications.mjs';
import { AUDIENCE, UI_CLIENT, UI_SCOPES, startProvider } from './provider.mjs';
import * as webUi from './web-ui.mjs';

/**
 * @typedef {object} Context
 * @property {import('../../../pages/broker.mjs').Broker} broker
 * @property {import('./provider.mjs').TestProvider} provider
 *
 * @typedef {(context: Context) => Promise<void>} Test
 */

/** They share one broker and one provider, so the first failure ends the run. @type {Test[]} */
const tests = [];
if (findChromium()) {
  tests.push(webUi.aLoginIsRenewedAndEndsAtTheProvider, webUi.aDeniedOrForeignLoginIsRefused, webUi.anExpiredLoginLeadsToTheLoginPage);
} else {
  console.log('SKIPPED: single sign-on to the web UI: Chromium is not installed');
}
tests.push(applications.keysAreDiscoveredAndRotated, applications.unknownKeysCauseFewFetches, applications.clientsOutlastTheProvider);

// Exiting runs the handlers that stop the broker and the browser.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) {
  process.once(signal, () => process.exit(1));
}
const directory = mkdtempSync(join(tmpdir(), 'sluicemq-oauth2-'));
process.once('exit', () => rmSync(directory, { recursive: true, force: true }));

const provider = await startProvider(directory);
const broker = await startBroker(process.env.BINARIES_DIR ?? 'target/debug', 1, [
  'auth.backends=internal,oauth2',
  'auth.failure_delay=0s',
  `auth_oauth2.resource_server_id=${AUDIENCE}`,
  `auth_oauth2.issuer=${provider.issuer}`,
  `auth_oauth2.authorities=${provider.caFile}`,
  `auth_oauth2.key_fetch_interval=${applications.KEY_FETCH_INTERVAL_MS}ms`,
  'auth_oauth2.timeout=30s',
  'management_oauth2.enabled=true',
  `management_oauth2.client_id=${UI_CLIENT.id}`,
  `management_oauth2.client_secret=${UI_CLIENT.secret}`,
  `management_oauth2.scopes=${UI_SCOPES}`,
]);
provider.registerUi(`${broker.nodes[0].http}index.html`);

let passed = 0;
try {
  for (const test of tests) {
    await test({ broker, provider });
    console.log(`ok ${test.name}`);
    passed += 1;
  }
} catch (error) {
  console.log(`FAILED ${tests[passed].name}`, error, `\nThe end of the broker's log:\n${broker.log.slice(-20).join('\n')}`);
}
await broker.stop();
const failed = passed < tests.length ? 1 : 0;
console.log(`${passed} passed, ${failed} failed`);
process.exit(failed);

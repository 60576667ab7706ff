// Single sign-on to the web UI, in Chromium.

import assert from 'node:assert/strict';
import { TIMEOUT_MS, eventually } from '../../../pages/broker.mjs';
import { findChromium } from '../../../pages/operator.mjs';
import { playwright } from '../../../pages/packages.mjs';
import { UI_CLIENT } from './provider.mjs';

/** @import { Context, Test } from './main.mjs' */
/** @typedef {import('playwright-core').Page} Page */

const SESSION = 'sluicemq.oauth2.session';

/**
 * Runs `work` in a new browser. It fails on a script error, a violation of the content security
 * policy, or a client secret in a request.
 * @param {(page: Page) => Promise<void>} work
 */
async function inBrowser(work) {
  const browser = await playwright.chromium.launch({
    executablePath: findChromium(), args: ['--disable-gpu', '--disable-quic', '--disable-background-networking'],
  });
  // The provider's certificate is from the test's own authority.
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(TIMEOUT_MS);
  const page = await context.newPage();
  /** @type {string[]} */
  const faults = [];
  page.on('pageerror', (error) => faults.push(`script error: ${error.stack}`));
  page.on('console', (message) => /Content.Security.Policy|Trusted/.test(message.text()) && faults.push(message.text()));
  page.on('request', (request) => {
    const sent = `${request.url()} ${request.postData()}`;
    if (sent.includes('client_secret') || sent.includes(UI_CLIENT.secret)) {
      faults.push(`the client secret is in a request for ${request.url()}`);
    }
  });
  try {
    await work(page);
    assert.deepEqual(faults, []);
  } finally {
    await browser.close();
  }
}

/** @type {(page: Page, name: string) => Promise<void>} */
const press = (page, name) => page.getByRole('button', { name, exact: true }).click();
/** @type {(page: Page, text: string) => Promise<void>} */
const isWarned = (page, text) => page.getByRole('alert').getByText(text).waitFor();
/** @type {(page: Page) => Promise<unknown>} */
const storedLogin = (page) => page.evaluate("sessionStorage.getItem('sluicemq.login')");

/**
 * @param {Page} page
 * @param {Context['broker']} broker
 */
async function logInAtQueues(page, broker) {
  await page.goto(`${broker.nodes[0].http}#/queues`);
  await press(page, 'Log in with single sign-on');
  await page.getByLabel('Account').fill('alice');
  await press(page, 'Continue');
  await page.getByRole('heading', { level: 1, name: 'Queues' }).waitFor();
}

/**
 * Lets the time for a renewal come, and waits until the UI has another token.
 * @param {Page} page
 */
async function renew(page) {
  const before = await storedLogin(page);
  await page.evaluate(`sessionStorage.setItem('${SESSION}', JSON.stringify({ ...JSON.parse(sessionStorage.getItem('${SESSION}')), renewAt: 0 }))`);
  await page.getByRole('link', { name: 'Overview' }).click();
  await eventually(async () => assert.notEqual(await storedLogin(page), before));
}

/** @type {Test} */
export async function aLoginIsRenewedAndEndsAtTheProvider({ broker, provider }) {
  await inBrowser(async (page) => {
    await logInAtQueues(page, broker);
    assert.equal(page.url(), `${broker.nodes[0].http}#/queues`);
    assert.match(await page.locator('#user').innerText(), /alice/);

    // The overview sends several requests at once, and the refresh token is valid only once.
    await renew(page);
    await page.reload();
    await page.getByRole('heading', { level: 1, name: 'Overview' }).waitFor();
    assert.equal(provider.counts.refreshes, 1);

    await press(page, 'Log out');
    await press(page, 'Sign out');
    await page.getByRole('button', { name: 'Log in with single sign-on' }).waitFor();
    assert.equal(await page.getByLabel('Password').isVisible(), false);
    assert.equal(await page.evaluate('sessionStorage.length'), 0);
    // The provider asks again, so its session has ended too.
    await press(page, 'Log in with single sign-on');
    await page.getByLabel('Account').waitFor();
  });
}

/** @type {Test} */
export async function aDeniedOrForeignLoginIsRefused({ broker }) {
  const address = broker.nodes[0].http;
  await inBrowser(async (page) => {
    await page.goto(address);
    await press(page, 'Log in with single sign-on');
    await press(page, 'Deny');
    await isWarned(page, 'The provider refused the login: <b>not today</b>');

    await press(page, 'Log in with single sign-on');
    await page.getByLabel('Account').waitFor();
    await page.goto(`${address}index.html?code=x&state=of-somebody-else`);
    await isWarned(page, 'This login was not started in this tab');

    const sent = page.waitForRequest(/code_challenge=/);
    await press(page, 'Log in with single sign-on');
    const state = new URL((await sent).url()).searchParams.get('state');
    await page.getByLabel('Account').waitFor();
    await page.goto(`${address}index.html?code=invented&state=${state}`);
    await isWarned(page, 'invalid_grant');
    assert.equal(await storedLogin(page), null);
  });
}

/** @type {Test} */
export async function anExpiredLoginLeadsToTheLoginPage({ broker, provider }) {
  await inBrowser(async (page) => {
    await logInAtQueues(page, broker);
    provider.tokens.seconds = 2;
    await renew(page);
    await provider.whileDown(() => isWarned(page, 'Your login is no longer valid'));
    assert.equal(await page.evaluate('sessionStorage.length'), 0);
  });
}

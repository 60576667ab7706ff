// Drives the web interface in a real browser: CHROMIUM=PROGRAM node browser.mjs [URL]. Exit code 1 on any
// failure, also on an error in the browser's console. SHOTS=DIR keeps a screenshot of each step.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { chromium } from 'playwright-core';

const URL = process.argv[2] ?? 'http://127.0.0.1:15672/';
const QUEUE = `a/b c%2F<script>é ${process.pid}`;
const PAYLOAD = '<img src=x onerror=alert(1)> ünï\nsecond line';

const profile = mkdtempSync(join(tmpdir(), 'sluicemq-ui-'));
const browser = await chromium.launchPersistentContext(profile, {
  executablePath: process.env.CHROMIUM,
  // Root's browser does not start with its sandbox.
  args: ['--disable-gpu', '--disable-background-networking', ...(process.getuid?.() === 0 ? ['--no-sandbox'] : [])],
  viewport: { width: 1200, height: 900 },
});
const faults = [];
let page;

async function step(name, act) {
  try {
    await act();
    console.log(`ok    ${name}`);
  } catch (error) {
    faults.push(name);
    console.log(`FAILS ${name}: ${error.message.split('\n').slice(0, 4).join(' ')}`);
  }
  if (process.env.SHOTS) {
    await page.screenshot({ path: join(process.env.SHOTS, `${name.replaceAll(' ', '-')}.png`), fullPage: true });
  }
}

const sees = (text, where = 'main') => page.locator(where).getByText(text).first().waitFor({ timeout: 7000 });

/** Opens the form of this title, fills it by labels and sends it; answers the form. */
async function send(title, values, button) {
  const form = page.locator('details', { has: page.getByText(title, { exact: true }) });
  if (!(await form.evaluate((details) => details.open))) {
    await form.locator('summary').click();
  }
  for (const [label, value] of Object.entries(values)) {
    const input = form.getByRole('combobox', { name: label, exact: true }).or(form.getByLabel(label, { exact: true })).first();
    await (typeof value === 'boolean' ? input.setChecked(value)
      : (await input.evaluate((input) => input.tagName)) === 'SELECT' ? input.selectOption(value) : input.fill(value));
  }
  await form.getByRole('button', { name: button, exact: true }).click();
  return form;
}

try {
  page = browser.pages()[0] ?? (await browser.newPage());
  page.setDefaultTimeout(7000);
  page.on('console', (message) => message.type() === 'error' && faults.push(`console: ${message.text()} ${message.location().url}`));
  page.on('pageerror', (error) => faults.push(`script: ${error.stack}`));
  page.on('dialog', (dialog) => dialog.accept());
  await page.goto(URL);

  await step('log in', async () => {
    await page.getByLabel('User').fill('guest');
    await page.getByLabel('Password').fill('guest');
    await page.getByRole('button', { name: 'Log in' }).click();
    await sees('Message rates');
    await sees('running, no alarms');
  });
  await step('declare a queue', async () => {
    await page.getByRole('link', { name: 'Queues' }).click();
    await send('Declare a queue', { Name: QUEUE }, 'Declare');
    await page.getByRole('link', { name: `Queue ${QUEUE} declared` }).click();
    await sees('the queue is empty and has no consumers');
  });
  await step('publish a message', async () => {
    const form = await send('Publish a message', { Payload: PAYLOAD, 'Headers (JSON)': '{"shop": "é"}' }, 'Publish');
    await form.getByText('Published', { exact: true }).waitFor();
    await sees('no consumers: 1 message ready');
  });
  await step('look at it', async () => {
    const form = await send('Peek at messages without removing them', {}, 'Peek');
    const shown = await form.locator('pre').textContent();
    if (shown !== PAYLOAD) {
      throw new Error(`the payload is shown as ${shown}`);
    }
    await form.getByText('{"shop":"é"}').waitFor();
  });
  await step('delete the queue', async () => {
    await page.getByRole('button', { name: `Delete queue ${QUEUE}` }).click();
    await sees(`Delete queue ${QUEUE}: done`, '#notice');
    await page.getByRole('searchbox').fill(QUEUE);
    await sees('None');
  });
  await step('log out', async () => {
    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByRole('button', { name: 'Log in' }).waitFor();
  });
} finally {
  await browser.close();
  rmSync(profile, { recursive: true, force: true });
}
for (const fault of faults) {
  console.log(`fault: ${fault}`);
}
process.exitCode = faults.length > 0 ? 1 : 0;

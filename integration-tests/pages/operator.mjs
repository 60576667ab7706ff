// Chromium, and what an operator does in it. It records everything that must never happen on any page.

import assert from 'node:assert/strict';
import { accessSync, constants } from 'node:fs';
import { delimiter, join } from 'node:path';
import { TIMEOUT_MS, startBroker } from './broker.mjs';
import { playwright } from './packages.mjs';

/** @typedef {import('playwright-core').Locator} Locator */
/** @typedef {Awaited<ReturnType<typeof openBrowser>>} Operator */

/** Returns the path of the browser, if there is one. */
export function findChromium() {
  const candidates = ['chromium', 'chromium-browser', 'google-chrome']
    .flatMap((name) => (process.env.PATH ?? '').split(delimiter).map((directory) => join(directory, name)));
  return process.env.SLUICEMQ_TEST_CHROMIUM || candidates.find((path) => {
    try {
      accessSync(path, constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
}

/**
 * @param {string} executablePath
 * @param {string[]} origins The address of the UI, and those of others that the browser may visit.
 */
export async function openBrowser(executablePath, ...origins) {
  const browser = await playwright.chromium.launch({
    executablePath, args: ['--disable-gpu', '--disable-quic', '--disable-background-networking'],
  });
  // The certificates are from the tests' own authority.
  const context = await browser.newContext({ viewport: { width: 1024, height: 900 }, locale: 'en-GB', colorScheme: 'light', ignoreHTTPSErrors: true });
  context.setDefaultTimeout(TIMEOUT_MS);
  const page = await context.newPage();

  /** @type {string[]} */
  const faults = [];
  /** @type {Set<RegExp>} */
  const expectedRefusals = new Set();
  // Chromium reports violations of the content security policy, and every status of 400 or more, as errors.
  page.on('console', (message) => {
    const { url: source } = message.location();
    const isExpected = /status of 4\d\d/.test(message.text()) && [...expectedRefusals].some((pattern) => pattern.test(source));
    if (message.type() === 'error' && !isExpected) {
      faults.push(`console error: ${message.text()} (${source})`);
    }
  });
  page.on('pageerror', (error) => faults.push(`script error: ${error.stack}`));
  page.on('request', (request) => {
    if (!origins.some((origin) => request.url().replace(/^blob:/, '').startsWith(origin))) {
      faults.push(`outside request: ${request.url()}`);
    }
  });
  page.on('dialog', (dialog) => {
    faults.push(`a script opened a message box: ${dialog.message()}`);
    dialog.dismiss();
  });

  const main = page.locator('#pages > main');
  const dialog = page.getByRole('dialog');
  /** @type {(role: string, name: string | RegExp, within?: Locator) => Locator} */
  const find = (role, name, within = main) => within.getByRole(role, { name, exact: true });
  /** @type {(text: string | RegExp, within?: Locator) => Promise<void>} */
  const sees = (text, within = main) => within.getByText(text).filter({ visible: true }).first().waitFor();
  /** @type {(title: string) => Promise<void>} */
  const isOn = (title) => main.getByRole('heading', { level: 1, name: title, exact: true }).waitFor();

  return {
    page,
    main,
    dialog,
    faults,
    find,
    sees,
    isOn,
    close: () => browser.close(),
    /** Patterns of the addresses whose requests may be refused. */
    expectedRefusals,
    /** @type {(name: string | RegExp, within?: Locator) => Promise<void>} */
    press: (name, within) => find('button', name, within).click(),
    /** @type {(text: string) => Promise<void>} */
    isTold: (text) => sees(text, page.locator('#notice')),
    /** Returns the value of a key figure, once it is `value`. @type {(label: string, value: number) => Locator} */
    figure: (label, value) => main.locator(`.tiles dt:text-is("${label}") + dd:text-is("${value}")`),

    /**
     * Follows a link, and waits for the page with this title.
     * @param {string | RegExp} name
     * @param {string} title
     * @param {Locator} [within]
     */
    async follow(name, title, within) {
      await find('link', name, within).first().click();
      await isOn(title);
    },

    /**
     * Opens an entry of the main navigation.
     * @param {string} name
     * @param {string} [title]
     */
    async goTo(name, title = name) {
      await find('link', name, page.getByRole('navigation', { name: 'Pages' })).click();
      await isOn(title);
    },

    /**
     * Opens a page by its address.
     * @param {string} address
     * @param {string} title
     */
    async open(address, title) {
      // The UI's listener comes first, so the page has been replaced when this returns.
      await page.evaluate((hash) => new Promise((opened) => {
        addEventListener('hashchange', () => opened(undefined), { once: true });
        location.hash = location.hash === hash ? `${hash}?` : hash;
      }), `#/${address}`);
      await isOn(title);
    },

    /**
     * Fills in the open dialog, and presses one of its buttons.
     * @param {string} caption
     * @param {Record<string, string | number | boolean>} values
     */
    async submit(caption, values) {
      await this.fill(values, dialog);
      await dialog.locator('[aria-busy=true]').waitFor({ state: 'detached' });
      await find('button', caption, dialog).click();
    },

    /**
     * Waits for a reason in the open dialog, and closes it.
     * @param {string | RegExp} reason
     */
    async isRefused(reason) {
      await sees(reason, dialog.locator('.refusal'));
      await find('button', 'Close dialog', dialog).click();
    },

    /** @param {string} name */
    async openTab(name) {
      await find('link', name, main.getByRole('navigation')).click();
      await main.locator('nav [aria-current=page]', { hasText: name }).waitFor();
    },

    /**
     * Fills in fields by their labels.
     * @param {Record<string, string | number | boolean>} values
     * @param {Locator} [within]
     */
    async fill(values, within = main) {
      for (const [label, value] of Object.entries(values)) {
        const list = find('combobox', label, within);
        const input = list.or(find('textbox', label, within)).or(within.getByLabel(label, { exact: true })).first();
        if (typeof value === 'boolean') {
          await input.setChecked(value);
        } else if (await input.evaluate((field) => field instanceof HTMLSelectElement)) {
          await input.selectOption(String(value));
        } else {
          await input.fill(String(value));
        }
      }
    },

    /**
     * Presses Tab until an element has the focus.
     * @param {Locator} target
     */
    async tabTo(target) {
      for (let presses = 0; !(await target.evaluate((element) => element === document.activeElement)); presses += 1) {
        if (presses === 100) {
          throw new Error(`the Tab key does not reach ${target}`);
        }
        await page.keyboard.press('Tab');
      }
    },

    /**
     * Logs in with the keyboard alone.
     * @param {string} user
     * @param {string} password
     */
    async logIn(user, password) {
      await page.locator('#login [name=user]:focus').waitFor();
      await page.keyboard.press('ControlOrMeta+A');
      await page.keyboard.type(user);
      await page.keyboard.press('Tab');
      await page.keyboard.type(password);
      await page.keyboard.press('Enter');
    },

    /**
     * Logs out, and in as another user.
     * @param {string} user
     * @param {string} password
     */
    async switchUser(user, password) {
      await this.goTo('Overview');
      // A refresh can start between the logout and the reload that follows it.
      const everything = /api/;
      expectedRefusals.add(everything);
      await Promise.all([page.waitForEvent('load'), this.press('Log out', page.getByRole('banner'))]);
      expectedRefusals.delete(everything);
      await this.logIn(user, password);
      await isOn('Overview');
    },
  };
}

/**
 * Runs a test that needs a broker of its own, in a browser that has logged in to it.
 * @param {string} binaries
 * @param {number} nodeCount
 * @param {string[]} settings
 * @param {(context: {ui: Operator, broker: import('./broker.mjs').Broker}) => Promise<void>} test
 */
export async function onSeparateBroker(binaries, nodeCount, settings, test) {
  const broker = await startBroker(binaries, nodeCount, settings);
  const ui = await openBrowser(findChromium(), broker.nodes[0].http);
  try {
    await ui.page.goto(broker.nodes[0].http);
    await ui.logIn('guest', 'guest');
    await ui.isOn('Overview');
    await test({ ui, broker });
    assert.deepEqual(ui.faults, []);
  } catch (error) {
    console.log(`The page of the separate broker:\n${await ui.page.locator('body').innerText()}`);
    throw error;
  } finally {
    await ui.close();
    await broker.stop();
  }
}

// Opens every page by its address, including those of RabbitMQ's UI, and saves screenshots on request.

import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { PHONE, nextFrame } from './overflow.mjs';

/** @import { Operator } from './operator.mjs' */
/** @import { Test } from './main.mjs' */

/**
 * Saves the current page in both themes and three widths.
 * @param {Operator} ui
 * @param {string} directory
 * @param {string} name
 */
export async function saveScreenshots(ui, directory, name) {
  const { page } = ui;
  mkdirSync(directory, { recursive: true });
  await page.locator('#notice').evaluate((notice) => notice.replaceChildren());
  // The last combination is the one in which the tests run.
  for (const width of [PHONE.width, 1440, 1024]) {
    await page.setViewportSize({ width, height: 900 });
    for (const colorScheme of ['dark', 'light']) {
      await page.emulateMedia({ colorScheme });
      await nextFrame(ui);
      const path = join(directory, `${name}-${colorScheme}-${width}.png`);
      // Hiding the caret would need an inline style, which the content security policy forbids.
      await page.screenshot({ path, fullPage: true, caret: 'initial' });
    }
  }
}

/** @type {Test} */
export async function everyPageOpensAtItsBookmarkAndFitsTheScreen({ ui, broker, review }) {
  const isCluster = broker.nodes.length > 1;
  const { name: node } = (await broker.api('GET', 'nodes')).at(-1);
  const blocked = (await broker.api('GET', 'channels')).find(({ state }) => state === 'flow');
  const connection = blocked.connection_details.name;
  const [ofNode, ofConnection, ofChannel] = [node, connection, blocked.name].map(encodeURIComponent);

  /** The name of the screenshot, the address, the title, and texts that appear when the page has loaded. */
  const pages = [
    ['overview', '', 'Overview', 'Next step:', 'Longest queues', node],
    ['problems', 'problems', 'Problems', 'Next step:'],
    ['queues', 'queues', 'Queues', 'invoices'],
    ['queue', 'queues/%2F/orders', 'orders', 'Publishers blocked', 'Capacity', 'What limits this queue now'],
    ['queue-consumers', 'queues/%2F/invoices', 'invoices', 'Consumer stuck', 'invoice-mailer'],
    ['queue-messages', 'queues/%2F/invoices/messages', 'invoices', '"amount"'],
    ['queue-dead-letters', 'queues/%2F/invoices/dead-letters', 'invoices', 'holds no dead letters'],
    ['queue-bindings', 'queues/%2F/invoices/bindings', 'invoices', 'invoice.#'],
    ['queue-settings', 'queues/%2F/orders/settings', 'orders', 'policy orders'],
    ['queue-storage', 'queues/%2F/orders/storage', 'orders', 'leader', 'Pinned segments'],
    ['exchanges', 'exchanges', 'Exchanges', 'amq.topic'],
    ['exchange', 'exchanges/%2F/events', 'events', 'invoice.#'],
    ['exchange-default', 'exchanges/%2F/amq.default', '(default)', 'cannot be changed'],
    ['exchange-delayed', 'exchanges/%2F/reminders', 'reminders', 'second reminder'],
    ['connections', 'connections', 'Connections', 'web-shop'],
    ['connection', `connections/${ofConnection}`, connection, 'web-shop', 'Publisher '],
    ['channels', 'channels', 'Channels', blocked.name],
    ['channel', `channels/${ofChannel}`, blocked.name, 'Blocked for'],
    ['consumers', 'consumers', 'Consumers', 'mailer-1'],
    ['cluster', 'nodes', 'Cluster', 'Members', 'Listeners', isCluster ? /^lag \d+$/ : 'standalone node'],
    ['node', `nodes/${ofNode}`, node, 'storage.store_limit', 'Queue churn'],
    ['node-memory', `nodes/${ofNode}/memory`, node, 'Memory by use', 'Largest queues'],
    ['node-disk', `nodes/${ofNode}/disk`, node, 'Pinned by', 'orders', 'delayed exchange'],
    ['users', 'users', 'Users', 'support'],
    ['user', 'users/support', 'support', 'events', '^$'],
    ['permissions', 'permissions', 'Permissions', 'events', '^$'],
    ['audit', 'audit', 'Audit trail', 'Recent records', 'in total'],
    ['vhosts', 'vhosts', 'Virtual hosts', '1 in total'],
    ['vhost', 'vhosts/%2F', '/', 'Data rates', 'support'],
    ['policies', 'policies', 'Policies', '^orders$', '0 in total'],
    ['policy', 'policies/%2F/orders', 'orders', 'capacity-messages'],
    ['policy-new', 'new-policy/%2F/payments', 'New policy', 'Add key'],
    ['limits', 'limits', 'Limits', 'Limits by user'],
    ['definitions', 'definitions', 'Definitions', 'Export'],
    ['feature-flags', 'feature-flags', 'Feature flags', 'enabled'],
    [undefined, 'dynamic-shovels', 'Shovels', 'Forwarded'],
    [undefined, 'federation-upstreams', 'Federation', 'Federation links', 'Settings'],
    [undefined, 'cluster-name', 'Cluster', 'Rename the cluster'],
    [undefined, 'deprecated-features', 'Feature flags', 'Deprecated features'],
    [undefined, 'admin/policies', 'Policies', '^orders$'],
    [undefined, 'queues/%', 'Page not found', 'Go to the overview'],
  ];
  for (const [name, address, title, ...texts] of pages) {
    await ui.open(address, title);
    for (const text of texts) {
      await ui.sees(text);
    }
    assert.deepEqual(await ui.main.locator('.refusal').allTextContents(), [], `errors on #/${address}`);
    const overflow = await ui.page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    assert.ok(overflow <= 0, `#/${address} is ${overflow} px too wide`);
    await review(name);
  }
}

// What the header says about the place of work: the cluster, its version, the node that serves the page, and the chosen virtual host.

/** @import { Overview } from '../types.js' */
import { get } from '../api.js';
import { element, show } from '../elements.js';
import { moveOn, refused } from '../parts.js';
import { chooseVhost, chosenVhost, readVhosts, vhostNames } from '../vhosts.js';
import { select } from './layout.js';

/** These values rarely change, so a refresh reads them again only after this time. */
const MAX_AGE_MS = 60_000;

const cluster = /** @type {HTMLElement} */ (document.getElementById('cluster'));
const servingNode = /** @type {HTMLElement} */ (document.getElementById('node'));
const vhost = /** @type {HTMLElement} */ (document.getElementById('vhost'));

let readAt = -Infinity;
let offered = '';

export async function readClusterName() {
  /** @type {Overview} */
  const overview = await get('overview?columns=cluster_name,product_name,product_version,node');
  const { cluster_name: name, product_name: product, product_version: version, node } = overview;
  show(cluster, element('strong', { title: name }, name), element('small', {}, `${product} ${version}`));
  // Only users with the tag monitoring are told the node.
  show(servingNode, node && `Served by ${node}`);
}

/** Keeps the last known values if the broker cannot be reached. The number of problems reports that. */
export async function refreshHeader() {
  if (performance.now() - readAt > MAX_AGE_MS) {
    readAt = performance.now();
    await Promise.all([readClusterName(), readVhosts()]).catch((error) => {
      readAt = -Infinity;
      refused(error);
    });
  }
}

document.addEventListener('vhosts-read', () => {
  // Replacing the list would close it while the user is choosing.
  if (offered === JSON.stringify(vhostNames())) {
    return;
  }
  offered = JSON.stringify(vhostNames());
  const choices = new Map(['', ...vhostNames()].map((name) => [name, name || 'All virtual hosts']));
  vhost.replaceChildren(select('Virtual host', choices, chosenVhost(), (name) => {
    chooseVhost(name);
    moveOn();
  }));
});

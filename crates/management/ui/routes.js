// Maps the fragment of the address to a page. The addresses are those of RabbitMQ's UI, so that its
// bookmarks work.

/** @import { Page } from './types.js' */
import { limitsPage, vhostsPage } from './admin.js';
import { Refusal } from './api.js';
import { tabs } from './components/layout.js';
import { channelsPage, connectionPage, connectionsPage } from './connections.js';
import { link } from './elements.js';
import { exchangePage, exchangesPage } from './exchanges.js';
import { auditPage } from './pages/audit.js';
import { channelPage } from './pages/channel.js';
import { clusterPage } from './pages/cluster.js';
import { consumersPage } from './pages/consumers.js';
import { definitionsPage } from './pages/definitions.js';
import { featuresPage } from './pages/features.js';
import { federationPage, shovelsPage } from './pages/links.js';
import { nodePage } from './pages/node.js';
import { overviewPage, problemsPage } from './pages/overview.js';
import { newPolicyPage, policiesPage, policyPage } from './pages/policies.js';
import { queuePage } from './pages/queue.js';
import { queuesPage } from './pages/queues.js';
import { searchPage } from './pages/search.js';
import { permissionsPage, userPage, usersPage } from './pages/users.js';
import { vhostPage } from './pages/vhost.js';
import { may } from './session.js';

/** @typedef {(...names: string[]) => Page | undefined} PageOf */

/**
 * The tabs of the section Admin: address, caption, page, and the tags of which a user needs one, if any.
 * @type {[string, string, () => Page, ...Parameters<typeof may>[0][]][]}
 */
const ADMIN_TABS = [
  ['users', 'Users', usersPage, 'administrator'],
  ['permissions', 'Permissions', permissionsPage, 'administrator'],
  ['audit', 'Audit trail', auditPage, 'administrator'],
  ['vhosts', 'Virtual hosts', vhostsPage],
  ['policies', 'Policies', policiesPage],
  ['limits', 'Limits', limitsPage],
  ['shovels', 'Shovels', shovelsPage, 'policymaker', 'monitoring'],
  ['federation', 'Federation', federationPage, 'policymaker', 'monitoring'],
  ['definitions', 'Definitions', definitionsPage, 'administrator'],
  ['feature-flags', 'Feature flags', featuresPage],
];

/** @type {PageOf} */
function adminPage(tab = may('administrator') ? 'users' : 'policies') {
  const page = ADMIN_TABS.find(([address]) => address === tab)?.[2]();
  const offered = ADMIN_TABS.filter(([, , , ...tags]) => tags.length === 0 || tags.some(may));
  const navigation = tabs('Admin', offered.map(([address, caption]) => [caption, address]), tab);
  return page && { ...page, parts: [navigation, ...page.parts] };
}

/**
 * The section and the page of each address. A `*` stands for one name, which the page receives.
 * @type {[string, string, PageOf][]}
 */
const ROUTES = [
  ['', 'overview', overviewPage],
  ['overview', 'overview', overviewPage],
  ['problems', 'overview', problemsPage],
  ['queues', 'queues', queuesPage],
  ['queues/*/*', 'queues', queuePage],
  ['queues/*/*/*', 'queues', queuePage],
  ['exchanges', 'exchanges', exchangesPage],
  ['exchanges/*/*', 'exchanges', (vhost, name) => exchangePage(vhost, name === 'amq.default' ? '' : name)],
  ['connections', 'connections', connectionsPage],
  ['connections/*', 'connections', connectionPage],
  ['channels', 'channels', channelsPage],
  ['channels/*', 'channels', channelPage],
  ['consumers', 'consumers', consumersPage],
  ['search', 'search', searchPage],
  ['search/*/*', 'search', searchPage],
  ['nodes', 'nodes', clusterPage],
  ['cluster-name', 'nodes', clusterPage],
  ['nodes/*', 'nodes', nodePage],
  ['nodes/*/*', 'nodes', nodePage],
  ['admin', 'admin', adminPage],
  ['admin/*', 'admin', adminPage],
  ['users/*', 'admin', userPage],
  ['vhosts/*', 'admin', vhostPage],
  ['policies/*/*', 'admin', (vhost, name) => policyPage('policies', vhost, name)],
  ['operator-policies', 'admin', () => adminPage('policies')],
  ['operator-policies/*/*', 'admin', (vhost, name) => policyPage('operator-policies', vhost, name)],
  ['new-policy', 'admin', () => newPolicyPage('policies')],
  ['new-policy/*/*', 'admin', (vhost, queue) => newPolicyPage('policies', { vhost, name: queue })],
  ['new-operator-policy', 'admin', () => newPolicyPage('operator-policies')],
  ['dynamic-shovels', 'admin', () => adminPage('shovels')],
  ['federation-upstreams', 'admin', () => adminPage('federation')],
  ['deprecated-features', 'admin', () => adminPage('feature-flags')],
  ['*', 'admin', adminPage],
];

/**
 * @param {string[]} segments
 * @returns {Page | undefined}
 */
function match(segments) {
  for (const [pattern, section, pageOf] of ROUTES) {
    const words = pattern.split('/');
    if (words.length === segments.length && words.every((word, at) => word === '*' || word === segments[at])) {
      const page = pageOf(...segments.filter((_, at) => words[at] === '*'));
      return page && { ...page, section };
    }
  }
  // A slash at the end is ignored, unless it matched above as the default exchange's empty name.
  return segments.length > 1 && segments.at(-1) === '' ? match(segments.slice(0, -1)) : undefined;
}

/**
 * @param {string} address The fragment, such as `#/queues/%2F/orders`.
 * @returns {Page}
 */
export function pageAt(address) {
  const missing = { title: 'Page not found', parts: [link('Go to the overview', 'overview')] };
  try {
    return match(address.slice(2).split('?')[0].split('/').map(decodeURIComponent)) ?? missing;
  } catch (error) {
    if (error instanceof Refusal) {
      return { ...missing, title: error.message };
    }
    if (error instanceof URIError) {
      return missing;
    }
    throw error;
  }
}

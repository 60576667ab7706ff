// The overview of the cluster, and the page of all current problems.

/** @import { Column, Named, Overview, Page, Paged, Problems } from '../types.js' */
import { get } from '../api.js';
import { clusterCharts, historyQuery } from '../components/history.js';
import { counted, group, loaded, note, tiles } from '../components/layout.js';
import { NODE_COLUMNS } from '../components/node-table.js';
import { problemList, readProblems } from '../components/problems.js';
import { link } from '../elements.js';
import { count } from '../figures.js';
import { live } from '../parts.js';
import { may } from '../session.js';
import { number, table } from '../table.js';

/** How many problems and queues the overview shows. */
const ROWS = 5;
/** The most problems that the API returns. */
const PROBLEMS_MAX = 500;

/** @param {Overview} overview */
function totals({ queue_totals: messages, object_totals: objects }) {
  /** @type {(title: string, kind: string) => [string, HTMLElement]} */
  const total = (title, kind) => [title, link(count(objects[kind]), kind)];
  return tiles([
    ['Ready', count(messages.messages_ready ?? 0)],
    ['Unacked', count(messages.messages_unacknowledged ?? 0)],
    total('Queues', 'queues'),
    total('Exchanges', 'exchanges'),
    total('Connections', 'connections'),
    total('Channels', 'channels'),
    total('Consumers', 'consumers'),
  ]);
}

/** Says how many queues are missing from the totals. */
const unknownCounts = () => live('Unknown counts', () => get('queues?page=1&page_size=1&columns=name&filter=messages%3Dnull'),
  (/** @type {Paged<unknown>} */ { filtered_count: queues }) =>
    queues > 0 && note(`The totals leave out ${counted(queues, 'queue')} with unknown counts.`));

function longestQueues() {
  const query = `page=1&page_size=${ROWS}&sort=messages&sort_reverse=true&columns=name,vhost,messages,consumers`;
  /** @type {Column<Named>[]} */
  const columns = [
    { title: 'Queue', field: 'name', show: (name, { vhost }) => link(name, 'queues', vhost, name) },
    { title: 'Virtual host', field: 'vhost' },
    number('Messages', 'messages'),
    number('Consumers', 'consumers'),
  ];
  return live('Longest queues', () => get(`queues?${query}`), (/** @type {Paged<{messages?: number}>} */ { items }) =>
    table('Longest queues', columns, items.filter(({ messages }) => messages)));
}

/** @param {Overview} overview */
const about = ({ cluster_name: name, product_name: product, product_version: version, rabbitmq_version: compatible }) =>
  note(`Cluster ${name} · ${product} ${version} · compatible with RabbitMQ ${compatible}`);

/** @returns {Page} */
export function overviewPage() {
  const nodes = live('Nodes', () => get('nodes'), (/** @type {unknown[]} */ all) => table('Nodes', NODE_COLUMNS, all));
  return {
    title: 'Overview',
    parts: [
      live('Problems', readProblems, (/** @type {Problems} */ problems) => problemList(problems, ROWS)),
      loaded('Overview', () => get(`overview?${historyQuery('lengths', 'msg_rates')}`), (_, current) => [
        live('Totals', current, totals),
        unknownCounts(),
        clusterCharts(current),
        group('pair wide', longestQueues(), ...(may('monitoring') ? [nodes] : [])),
        live('Version', current, about),
      ]),
    ],
  };
}

/** @returns {Page} */
export const problemsPage = () => ({
  title: 'Problems',
  trail: [link('Overview', 'overview')],
  parts: [live('Problems', () => get(`problems?limit=${PROBLEMS_MAX}`),
    (/** @type {Problems} */ problems) => problemList(problems, PROBLEMS_MAX))],
});

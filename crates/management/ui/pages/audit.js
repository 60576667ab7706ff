// The recent audit records of the cluster: who did what, from where and when.

/** @import { Page } from '../types.js' */
import { path } from '../api.js';
import { time } from '../figures.js';
import { list } from '../table.js';

const COLUMNS = [
  { title: 'Time', field: 'time', show: time, isDescending: true },
  { title: 'Event', field: 'event' },
  { title: 'Virtual host', field: 'vhost' },
  { title: 'Object', field: 'object' },
  { title: 'User', field: 'user' },
  { title: 'Address', field: 'address' },
  { title: 'Interface', field: 'interface' },
  { title: 'Node', field: 'node', isOptional: true },
  { title: 'Details', field: 'details', isOptional: true, isUnsorted: true },
];

const FILTERS = [
  ['event=queue.deleted', 'Deleted queues'],
  ['event=queue.purged', 'Purges'],
  ['event=user.authentication.failure', 'Failed logins'],
  ['interface=http', 'Through HTTP'],
  ['interface=amqp', 'Through AMQP'],
];

/** @returns {Page} */
export const auditPage = () => ({
  title: 'Audit trail',
  parts: [list('Recent records', 'audit', COLUMNS, (/** @type {string} */ vhost) => path`audit/${vhost}`, { filters: FILTERS })],
});

// The list of all consumers.

/** @import { Page } from '../types.js' */
import { path } from '../api.js';
import { CONSUMER_COLUMNS } from '../components/consumer-columns.js';
import { list } from '../table.js';

const FILTERS = [['ack_required=false', 'Auto-ack'], ['prefetch_count=0', 'Without a prefetch limit'], ['active=false', 'Inactive']];

/** @returns {Page} */
export const consumersPage = () => ({
  title: 'Consumers',
  parts: [list('Consumers', 'consumers', CONSUMER_COLUMNS, (/** @type {string} */ vhost) => path`consumers/${vhost}`, { filters: FILTERS })],
});

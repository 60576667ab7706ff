// The feature flags and the deprecated features, under RabbitMQ's names.

/** @import { Page } from '../types.js' */
import { get } from '../api.js';
import { badge } from '../components/layout.js';
import { live } from '../parts.js';
import { table } from '../table.js';

const COLUMNS = [
  { title: 'Name', field: 'name' },
  { title: 'State', field: 'state', show: (/** @type {string} */ state) => badge(state, ['enabled', 'permitted'].includes(state) ? 'good' : 'neutral') },
  { title: 'Description', field: 'desc' },
];

/**
 * @param {string} title
 * @param {string} route
 */
const features = (title, route) => live(title, () => get(route), (/** @type {unknown[]} */ rows) => table(title, COLUMNS, rows));

/** @returns {Page} */
export const featuresPage = () => ({
  title: 'Feature flags',
  parts: [features('Feature flags', 'feature-flags'), features('Deprecated features', 'deprecated-features')],
});

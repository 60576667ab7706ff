// Badges for the features of queues and exchanges. The tooltip of each has the exact settings.

/** @import { Content, Declared, Exchange, Queue, Table } from '../types.js' */
import { element } from '../elements.js';
import { badge } from './layout.js';

/**
 * Each badge with the policy keys that cause it. Arguments have the same names after `x-`.
 * @type {[string, string[]][]}
 */
const FEATURES = [
  ['capacity', ['capacity', 'capacity-messages', 'qpid-capacity']],
  ['max length', ['max-length', 'max-length-bytes']],
  ['max age', ['max-age']],
  ['memory limit', ['memory-limit']],
  ['TTL', ['message-ttl']],
  ['expires', ['expires']],
  ['DLX', ['dead-letter-exchange']],
  ['delivery limit', ['delivery-limit']],
  ['delayed retry', ['delayed-retry-type']],
  ['priority', ['max-priority']],
  ['single active', ['single-active-consumer']],
  ['max consumers', ['max-consumers']],
  ['alternate', ['alternate-exchange']],
];

/**
 * @param {Declared} object
 * @param {Table} policyDefinition
 * @param {Content[]} others
 * @returns {HTMLElement}
 */
function badges({ durable, auto_delete: autoDelete, arguments: given = {}, policy }, policyDefinition, others) {
  const settings = [...Object.entries(policyDefinition), ...Object.entries(given)]
    .filter(([, value]) => value !== false && value !== 'disabled');
  const features = FEATURES.map(([caption, keys]) => {
    const found = settings.filter(([key]) => keys.includes(key.replace(/^x-/, '')));
    const title = found.map(([key, value]) => `${key}: ${JSON.stringify(value)}`).join('\n');
    return found.length > 0 && badge(caption, 'neutral', title);
  });
  return element('span', { class: 'badges' },
    badge(durable ? 'durable' : 'transient'),
    autoDelete && badge('auto-delete'),
    features,
    policy && badge(`policy ${policy}`, 'accent', `Policy ${policy}`),
    others);
}

/** The fields that `queueBadges` reads. */
export const QUEUE_FEATURE_FIELDS =
  ['durable', 'auto_delete', 'exclusive', 'arguments', 'policy', 'operator_policy', 'effective_policy_definition'];

/** @param {Queue} queue */
export const queueBadges = (queue) => badges(queue, queue.effective_policy_definition ?? {}, [
  queue.operator_policy && badge(`operator policy ${queue.operator_policy}`, 'accent', `Operator policy ${queue.operator_policy}`),
  queue.exclusive && badge('exclusive'),
]);

/** @param {Exchange} exchange */
export const exchangeBadges = (exchange) => badges(exchange, {}, [exchange.internal && badge('internal')]);

// Describes the messages that an action takes.

/** @import { Content, MessageSelection } from '../types.js' */
import { count, duration, text } from '../figures.js';
import { facts } from '../parts.js';

/**
 * Returns the caption and the value of each condition.
 * @param {MessageSelection} selection
 * @returns {string[][]}
 */
export const describeFilter = ({ filter, after }) => Object.entries({
  State: filter.state,
  Reason: filter.reason,
  From: filter.died_in,
  'Application’s reason contains': filter.application_reason,
  'Application’s reason is': filter.exact_application_reason === '' ? '(none)' : filter.exact_application_reason,
  Priority: filter.priority,
  Type: filter.type,
  'Original routing key': filter.routing_key,
  Headers: filter.headers,
  'Message ID': filter.message_id,
  'Older than': filter.older_than_ms && duration(filter.older_than_ms),
  'Newer than': filter.newer_than_ms && duration(filter.newer_than_ms),
  'Entry ID above': after,
}).filter(([, value]) => value !== undefined).map(([caption, value]) => [caption, text(value)]);

/**
 * @param {MessageSelection} selection
 * @returns {Content}
 */
export function selectionFacts(selection) {
  const conditions = selection.entries ? [['Messages', `${count(selection.entries.length)} selected`]] : describeFilter(selection);
  return conditions.length > 0 && facts(Object.fromEntries(conditions));
}

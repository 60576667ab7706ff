// Messages by hand: publish, look at, get, move and send back.

import { get, path, post } from './api.js';
import { element } from './elements.js';
import { bytes, count, time } from './figures.js';
import { facts, form } from './parts.js';

/** Bytes of a payload that are shown. */
const PAYLOAD_MAX = 65536;

/** Publishes to an exchange, always with the routing key `key` if that is given. */
export function publishForm(vhost, exchange, key) {
  return form('Publish a message', 'Publish', [
    ...(key === undefined ? [['routing_key', 'Routing key']] : []),
    ['payload', 'Payload', { rows: 4 }],
    ['payload_encoding', 'Payload encoding', { choices: [['string', 'text'], 'base64'] }],
    ['persistent', 'Persistent', { type: 'checkbox', checked: true }],
    ['headers', 'Headers (JSON)', { json: true }],
    ['properties', 'Other properties (JSON)', { json: true, placeholder: '{"content_type": "text/plain"}' }],
  ], async ({ routing_key = key, persistent, headers = {}, properties, ...payload }) => {
    const { routed } = await post(path`exchanges/${vhost}/${exchange}/publish`, {
      routing_key, ...payload, properties: { delivery_mode: persistent ? 2 : 1, headers, ...properties },
    });
    return routed ? 'Published' : 'Published, but not routed to any queue; the message was dropped';
  });
}

export function peekForm(own) {
  return form('Peek at messages without removing them', 'Peek', [
    ['count', 'Count', { type: 'number', min: 1, max: 1000, value: 10, required: true }],
    ['offset', 'Offset', { type: 'number', min: 0, value: 0, required: true }],
  ], async (part) => {
    const found = await get(`${own}/peek?${new URLSearchParams({ ...part, truncate: PAYLOAD_MAX })}`);
    return shown(found.map(({ message, ...state }) => ({ ...state, ...message })));
  });
}

export function getForm(own) {
  return form('Get messages', 'Get', [
    ['count', 'Count', { type: 'number', min: 1, max: 1000, value: 1, required: true }],
    ['ackmode', 'Ack mode', { choices: [
      ['ack_requeue_true', 'Requeue (counts as a redelivery)'],
      ['ack_requeue_false', 'Acknowledge (removes the messages)'],
      ['reject_requeue_false', 'Reject (dead-letters or drops the messages)'],
    ] }],
  ], async (wanted) => shown(await post(`${own}/get`, { ...wanted, encoding: 'auto', truncate: PAYLOAD_MAX })));
}

const shown = (messages) => (messages.length > 0 ? messages.map(messageShown) : 'No messages');

function messageShown({ properties: { headers, ...properties } = {}, payload = 'No longer in the queue', ...message }) {
  return element('article', {},
    facts({
      State: message.state,
      Exchange: message.exchange || '(default)',
      'Routing key': message.routing_key,
      Size: bytes(message.payload_bytes),
      Redelivered: message.redelivered,
      'Delivery count': message.delivery_count,
      'Delivered on channel': message.channel_details?.name,
      'Delayed until': message.delayed_until && time(message.delayed_until),
      ...properties,
      Headers: headers,
    }),
    element('pre', { tabindex: 0 }, payload),
    message.payload_encoding === 'base64' && 'The payload is not UTF-8 text and is shown as base64. ',
    message.payload_bytes > PAYLOAD_MAX && `Only the first ${bytes(PAYLOAD_MAX)} are shown.`);
}

const WHICH = [
  ['reason', 'Dead-letter reason', {
    choices: [['', 'any'], 'rejected', 'expired', 'maxlen', 'delivery_limit'],
  }],
  ['limit', 'Maximum number of messages', { type: 'number', min: 1, value: 1000, required: true }],
  ['dry_run', 'Dry run (only count the messages)', { type: 'checkbox', checked: true }],
];

export function moveForm(own) {
  return form('Move messages', 'Move', [
    ['kind', 'To', { choices: ['queue', 'exchange'] }],
    ['name', 'Name', { required: true }],
    ...WHICH,
  ], ({ kind, name, ...which }) => relocate(`${own}/move`, which, { [kind]: name }));
}

export const redriveForm = (own) =>
  form('Redrive dead-lettered messages to their origin', 'Redrive', WHICH,
    (which) => relocate(`${own}/redrive`, which));

/** The API does a part of the work for each request: goes on until the limit or the end. */
async function relocate(work, { reason, limit, dry_run }, to) {
  const filter = reason ? { reason } : {};
  let [matched, moved, refused] = [0, 0, 0];
  let part = {};
  do {
    part = await post(work, { to, filter, dry_run, after: part.last_entry, limit: limit - matched });
    matched += part.matched;
    moved += part.moved;
    refused += part.refused;
  } while (part.more && matched < limit);
  return dry_run ? `Messages that would be moved: ${count(matched)}`
    : `Messages moved: ${count(moved)}. Left in this queue because no queue accepted them: ${count(refused)}.`;
}

// Messages by hand: publish and get.

import { invalid, path, post } from './api.js';
import { PAYLOAD_MAX, messageContent } from './components/message.js';
import { element } from './elements.js';
import { form } from './parts.js';

/** The properties without a field of their own. The API ignores those that it does not know. */
const OTHER_PROPERTIES = ['content_type', 'content_encoding', 'priority', 'correlation_id', 'reply_to', 'expiration',
  'message_id', 'timestamp', 'type', 'user_id', 'app_id', 'cluster_id'];

/** Publishes to an exchange, always with the routing key `key` if that is given. */
export function publishForm(vhost, exchange, key) {
  return form('Publish a message', 'Publish', [
    ...(key === undefined ? [['routing_key', 'Routing key']] : []),
    ['payload', 'Payload', { rows: 4 }],
    ['payload_encoding', 'Payload encoding', { choices: [['string', 'text'], 'base64'] }],
    ['persistent', 'Persistent', { type: 'checkbox', checked: true }],
    ['headers', 'Headers (JSON)', { json: true }],
    ['properties', 'Other properties (JSON)', { json: true, placeholder: '{"content_type": "text/plain"}' }],
  ], async ({ routing_key = key, persistent, headers = {}, properties = {}, ...payload }, _, say) => {
    const unknown = Object.keys(properties).find((name) => !OTHER_PROPERTIES.includes(name));
    if (unknown !== undefined) {
      const field = new Map([['headers', 'Headers'], ['delivery_mode', 'Persistent']]).get(unknown);
      throw invalid(`Other properties: "${unknown}" ${field ? `is set by the field ${field}` : `is not one of ${OTHER_PROPERTIES.join(', ')}`}.`);
    }
    say('Publishing… The message waits while its queue or the broker blocks publishers.');
    const { routed } = await post(path`exchanges/${vhost}/${exchange}/publish`, {
      routing_key, ...payload, properties: { delivery_mode: persistent ? 2 : 1, headers, ...properties },
    });
    return routed ? 'Published' : 'Published, but not routed to any queue; the message was dropped';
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

function messageShown(message) {
  return element('article', {}, messageContent(message, { Redelivered: message.redelivered }));
}

// The list of queues, and the form that declares one.

/** @import { Access, BulkAction, Column, Content, Field, Named, Page, Queue } from '../types.js' */
import { Refusal, get, invalid, path, put, remove } from '../api.js';
import { QUEUE_FEATURE_FIELDS, queueBadges } from '../components/badges.js';
import { formButton, requireNewName } from '../components/form-dialog.js';
import { badge } from '../components/layout.js';
import { readHints, settingsEditor } from '../components/settings-editor.js';
import { element, link } from '../elements.js';
import { bytes, duration } from '../figures.js';
import { state } from '../parts.js';
import { mayAnywhere } from '../permissions.js';
import { list, number, traffic } from '../table.js';
import { vhostField } from '../vhosts.js';

/** @param {Named} queue */
export const queuePath = ({ vhost, name }) => path`queues/${vhost}/${name}`;

/**
 * A queue's state, unless it is running and has something more important to report.
 * @param {Queue} queue
 * @returns {Content}
 */
function queueState(queue) {
  const problems = (queue.problems ?? []).map((kind) => badge(kind.replaceAll('-', ' '), 'bad'));
  if (problems.length === 0 && queue.flow?.overfull) {
    problems.push(badge('over capacity', 'warning'));
  }
  return element('span', { class: 'badges' }, (problems.length === 0 || queue.state !== 'running') && state(queue.state), problems);
}

/**
 * The broker sorts by some fields only after it has rendered every queue, which is too slow for long
 * lists. Their columns are unsorted.
 * @type {Column<Queue>[]}
 */
const COLUMNS = [
  { title: 'Name', field: 'name', show: (name, { vhost }) => link(name, 'queues', vhost, name) },
  { title: 'Virtual host', field: 'vhost' },
  { title: 'Type', field: 'type' },
  { title: 'Features', field: '', needs: QUEUE_FEATURE_FIELDS, show: (_, queue) => queueBadges(queue) },
  { title: 'Policy', field: 'policy', isOptional: true },
  { title: 'Node', field: 'node', isOptional: true, isUnsorted: true },
  { title: 'State', field: 'problems', needs: ['state', 'flow.overfull'], isDescending: true, show: (_, queue) => queueState(queue) },
  number('Ready', 'messages_ready'),
  number('Unacked', 'messages_unacknowledged'),
  { ...number('Total', 'messages'), isOptional: true },
  { ...number('Size', 'message_bytes', bytes), isOptional: true },
  { ...number('Delayed', 'messages_delayed'), isUnsorted: true },
  { ...number('Oldest message', 'oldest_message_age_ms', duration), isOptional: true, isUnsorted: true },
  number('Consumers', 'consumers'),
  { title: 'At prefetch', field: 'at_prefetch', isOptional: true, isUnsorted: true },
  traffic('In', 'publish'),
  traffic('Out', 'deliver_get'),
  { ...traffic('Acks', 'ack'), isOptional: true },
  { ...traffic('Redelivered', 'redeliver'), isOptional: true },
];

const FILTERS = [
  ['consumers=0', 'Without consumers'],
  ['state=paused', 'Paused'],
  ['state=minority', 'Without a majority'],
  ['state=down', 'Down'],
  ['messages=null', 'With unknown counts'],
  ['type=quorum', 'Quorum queues'],
  ['type=classic', 'Classic queues'],
  ['type=stream', 'Streams'],
];

/**
 * Reads one of a queue's counts anew. It is `undefined` while it is unknown, and 0 if the queue is gone.
 * @param {Named} queue
 * @param {'messages' | 'messages_ready'} field
 * @returns {Promise<number | undefined>}
 */
export const readCount = (queue, field) => get(`${queuePath(queue)}?columns=${field}`).then((found) => found[field],
  (error) => (error instanceof Refusal && error.status === 404 ? 0 : Promise.reject(error)));

/** @type {(BulkAction & {needs: Access})[]} */
const BULK = [
  { caption: 'Pause', noun: 'queue', needs: 'configure', run: (queue) => put(`${queuePath(queue)}/pause`) },
  { caption: 'Resume', noun: 'queue', needs: 'configure', run: (queue) => put(`${queuePath(queue)}/resume`) },
  { caption: 'Purge', noun: 'queue', needs: 'read', warning: 'All their ready messages are deleted.',
    messagesOf: (queue) => readCount(queue, 'messages_ready'), run: (queue) => remove(`${queuePath(queue)}/contents`) },
  { caption: 'Delete', noun: 'queue', needs: 'configure', warning: 'All their messages are deleted too.',
    messagesOf: (queue) => readCount(queue, 'messages'), run: (queue) => remove(queuePath(queue)) },
];

/**
 * @param {string} title
 * @param {Named} [queue] The name to start with.
 */
export function declareQueueButton(title, queue) {
  /** @returns {Promise<Field[]>} */
  async function fieldsOf() {
    const hints = (await readHints()).queue_arguments.filter(({ name }) => name !== 'x-queue-type');
    const control = settingsEditor('Arguments', hints, {}, (hint, valueOf) => hint.applies_to.includes(String(valueOf('type'))));
    const [field, label, options] = vhostField();
    return [
      ['name', 'Name', { required: true, value: queue?.name }],
      [field, label, { ...options, ...(queue && { value: queue.vhost }) }],
      ['type', 'Type', { choices: [
        ['quorum', 'quorum: survives crashes and node failures'],
        ['classic', 'classic: on one node'],
        ['stream', 'stream: a log that consumers can read again'],
      ] }],
      ['durable', 'Durable', { type: 'checkbox', checked: true }],
      ['auto_delete', 'Auto delete (after the last consumer is gone)', { type: 'checkbox' }],
      ['given', 'Arguments', { control }],
    ];
  }
  return formButton(title, 'Declare', fieldsOf, async ({ vhost, name, type, given, ...declaration }) => {
    if ('x-queue-type' in given) {
      throw invalid('Arguments: remove x-queue-type, and choose it in the field Type.');
    }
    const own = queuePath({ vhost, name });
    await requireNewName(path`queues/${vhost}`, 'queue', name);
    await put(own, { ...declaration, arguments: { 'x-queue-type': type, ...given } });
    return { notice: `Queue ${name} declared`, next: `#/${own}` };
  });
}

/** @returns {Page} */
export function queuesPage() {
  const queues = list('Queues', 'queues', COLUMNS, (/** @type {string} */ vhost) => path`queues/${vhost}`,
    { filters: FILTERS, bulk: BULK.filter(({ needs }) => mayAnywhere(needs)) });
  return { title: 'Queues', actions: [mayAnywhere('configure') && declareQueueButton('Declare a queue')], parts: [queues] };
}

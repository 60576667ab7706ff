// The conversion of a classic queue to a quorum queue: its plan, its progress and its cancellation.

/** @import { Content, Conversion, ConversionReport, Queue } from '../types.js' */
import { get, path, put, remove } from '../api.js';
import { element } from '../elements.js';
import { count, visible, withNames } from '../figures.js';
import { moveOn, tell } from '../parts.js';
import { table } from '../table.js';
import { withConsent } from './consent.js';
import { button, counted, note, sentence } from './layout.js';

/** @param {Queue} queue */
const pathOf = ({ vhost, name }) => path`queues/${vhost}/${name}/conversion`;

/** @type {Record<string, string>} */
const PHASES = {
  waiting: 'It waits for its turn.',
  copying: 'Its messages are being copied.',
  draining: 'Deliveries are paused while the last acknowledgements arrive.',
  sealed: 'Publishers and consumers wait for the switch.',
};

/**
 * @param {ConversionReport} report
 * @returns {Content[]}
 */
function planDetails({ queues: [{ differences }] }) {
  const columns = [{ title: 'What changes', field: 'text', show: (/** @type {string} */ text) => visible(sentence(text)) }];
  return [
    differences.length > 0 && table('Differences', columns, differences),
    note('The queue keeps its messages, bindings and consumers. You can cancel the conversion until it has finished, and cannot undo it afterwards.'),
  ];
}

/**
 * @param {Queue} queue
 * @returns {Content}
 */
export function convertButton(queue) {
  const isOffered = queue.type === 'classic' && queue.durable && !queue.exclusive && !queue.auto_delete
    && (queue.conversion ?? 'failed') === 'failed' && queue.access.includes('configure');
  return isOffered && element('div', { class: 'buttons' }, button('Convert to a quorum queue', async () => {
    const send = (/** @type {string} */ query) => put(`${pathOf(queue)}?${query}`);
    const preview = await send('dry_run=true');
    const question = withNames`Convert the queue "${queue.name}" to a quorum queue?`;
    if (await withConsent({ question, caption: 'Convert', send, preview, details: planDetails(preview) })) {
      tell(`Started to convert queue ${visible(queue.name)}`);
      moveOn();
    }
  }));
}

/**
 * @param {Queue} queue
 * @returns {Promise<[Queue, Conversion | undefined]>}
 */
export const readConversion = async (queue) => [queue, queue.conversion ? await get(pathOf(queue)) : undefined];

/**
 * @param {[Queue, Conversion | undefined]} responses
 * @returns {Content}
 */
export function conversionProgress([queue, conversion]) {
  if (!conversion?.phase) {
    return false;
  }
  const { phase, failure, messages, copied } = conversion;
  /** @type {(caption: string, done: string) => Content} */
  const end = (caption, done) => queue.access.includes('configure') && element('div', { class: 'buttons' }, button(caption, async () => {
    await remove(pathOf(queue));
    tell(done);
    moveOn();
  }));
  if (phase === 'failed') {
    return element('div', { class: 'why held' },
      element('strong', {}, 'The conversion has failed, and this is still a classic queue'),
      element('p', {}, visible(sentence(failure ?? ''))),
      end('Dismiss', 'Dismissed the failed conversion'));
  }
  const isCounted = messages !== undefined && copied !== undefined && messages > 0;
  return element('div', { class: 'why' },
    element('strong', {}, 'This queue is being converted to a quorum queue'),
    element('p', {}, PHASES[phase], isCounted && ` The copy has ${count(copied)} of ${counted(messages, 'message')}.`),
    element('progress', { 'aria-label': 'Copied messages', ...(isCounted && { max: messages, value: copied }) }),
    end('Cancel the conversion', `Cancelled the conversion of queue ${visible(queue.name)}`));
}

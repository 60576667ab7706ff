// The dead-letter tab of a queue: why its messages were dead-lettered, and sending them back.

/** @import { Column, Content, DeathGroup, Part, Queue } from '../types.js' */
import { get } from '../api.js';
import { button, counted, onDemand } from '../components/layout.js';
import { AGE_FIELD, HEADER_FIELD, messageBrowser } from '../components/message-browser.js';
import { DEATH_REASONS, reasonBadge } from '../components/message.js';
import { element, link } from '../elements.js';
import { count } from '../figures.js';
import { number, table } from '../table.js';
import { queuePath } from './queues.js';

/**
 * Returns where a queue sends its own dead letters, if its arguments or its policy say so.
 * @param {Queue} queue
 * @returns {Content}
 */
export function deadLetterTarget({ vhost, arguments: given = {}, effective_policy_definition: policy = {} }) {
  const [exchange, key] = ['dead-letter-exchange', 'dead-letter-routing-key'].map((name) => given[`x-${name}`] ?? policy[name]);
  if (typeof exchange !== 'string') {
    return false;
  }
  const target = exchange === '' && typeof key === 'string'
    ? ['queue ', link(key, 'queues', vhost, key, 'dead-letters')]
    : ['exchange ', link(exchange || '(default)', 'exchanges', vhost, exchange)];
  return element('span', { class: 'quiet' }, 'Dead letters go to ', target);
}

/**
 * @param {Queue} queue
 * @returns {Part[]}
 */
export function deadLetterParts(queue) {
  const browser = messageBrowser(queue, [
    ['reason', 'Reason', { choices: [['', 'any'], ...DEATH_REASONS] }],
    ['died_in', 'From queue'],
    ['application_reason', 'Application’s reason', { placeholder: 'contains' }],
    ['priority', 'Priority', { type: 'number', min: 0, max: 255, placeholder: 'any' }],
    ['type', 'Type'],
    ['routing_key', 'Original routing key'],
    HEADER_FIELD,
    AGE_FIELD,
  ], ['Redrive', 'Move'], () => summary.reload());

  /** @param {DeathGroup} group */
  const showButton = ({ reason, queue: from, application_reason: given = '' }) => button('Show',
    () => browser.setFilter({ reason, died_in: from, exact_application_reason: given }),
    { 'aria-label': `Show ${DEATH_REASONS.get(reason) ?? reason} from ${from}${given && `: ${given}`}` });
  /** @type {Column<DeathGroup>[]} */
  const columns = [
    { title: 'Reason', field: 'reason', show: reasonBadge },
    { title: 'From queue', field: 'queue', show: (name) => link(name, 'queues', queue.vhost, name) },
    { title: 'Application’s reason', field: 'application_reason' },
    number('Messages', 'count'),
    { title: 'Filter', field: '', show: (_, group) => showButton(group) },
  ];
  function checkAgain() {
    summary.reload();
    browser.setFilter({});
  }
  const summary = onDemand('Dead letters', () => get(`${queuePath(queue)}/deaths`),
    (/** @type {{examined: number, dead_letters: number, more: boolean, groups: DeathGroup[]}} */ deaths) => {
      const among = deaths.more ? ` among the first ${count(deaths.examined)} messages` : '';
      browser.node.hidden = deaths.dead_letters === 0 && !deaths.more;
      return deaths.dead_letters === 0
        ? element('div', { class: 'card' },
          element('p', {}, `This queue holds no dead letters of other queues${among}.`),
          deadLetterTarget(queue),
          element('div', { class: 'tools' }, button('Check again', checkAgain)))
        : table(`${counted(deaths.dead_letters, 'dead letter')}${among}`, columns, deaths.groups);
    });
  summary.node.classList.add('short');
  return [summary, browser];
}

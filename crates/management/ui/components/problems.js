// The list of current problems.

/** @import { Content, Problem, Problems } from '../types.js' */
import { get } from '../api.js';
import { element, link } from '../elements.js';
import { duration, time, titleOf } from '../figures.js';
import { live } from '../parts.js';
import { may } from '../session.js';
import { badge, note, sentence, shared } from './layout.js';

/** @type {() => Promise<Problems>} */
export const readProblems = shared(() => get('problems'));

/** @param {Problem} problem */
const toneOf = ({ severity }) => (severity === 'critical' ? 'bad' : 'warning');

/**
 * Returns the address of the page on which a problem can be examined, if the user may open one.
 * @param {Problem} problem
 * @returns {string[] | undefined}
 */
function routeOf({ kind, object: { type, name, vhost = '' } }) {
  if (type === 'queue') {
    return ['queues', vhost, name, ...({ 'disk-pinned': ['storage'], 'dead-letters-waiting': ['dead-letters'] }[kind] ?? [])];
  }
  if (type === 'exchange') {
    return ['exchanges', vhost, name];
  }
  if (type === 'vhost') {
    return may('administrator') ? ['vhosts', name] : ['vhosts'];
  }
  if (!may('monitoring')) {
    return undefined;
  }
  if (kind === 'files-await-consent') {
    return ['policies'];
  }
  const tab = {
    'memory-alarm': ['memory'], 'disk-alarm': ['disk'], 'disk-filling': ['disk'], 'store-limit': ['disk'], 'temp-limit': ['disk'],
  }[kind] ?? [];
  return type === 'node' && kind !== 'node-unreachable' ? ['nodes', name, ...tab] : ['nodes'];
}

/**
 * @param {Problem} problem
 * @returns {HTMLElement}
 */
function problemItem(problem) {
  const { kind, severity, summary, cause, next, command, since, duration_ms: lasted } = problem;
  const route = routeOf(problem);
  return element('li', { class: `problem ${toneOf(problem)}` },
    element('div', {},
      badge(titleOf(kind), toneOf(problem), titleOf(severity)),
      element('time', { datetime: since, title: `Since ${time(since)}` }, `${severity}, for ${duration(lasted)}`)),
    element('div', {},
      element('strong', {}, route ? link(sentence(summary), ...route) : sentence(summary)),
      element('p', {}, sentence(cause)),
      element('p', {}, element('b', {}, 'Next step: '), next),
      command && element('code', {}, command)));
}

/**
 * @param {Problems} problems
 * @param {number} limit How many to show.
 * @returns {Content}
 */
export function problemList({ total, items, unreported_nodes: unreported }, limit) {
  const shown = items.slice(0, limit);
  const warning = unreported.length > 0
    && note(`The problems of these nodes are unknown, because they did not report them: ${unreported.join(', ')}`);
  if (total === 0) {
    return [warning || element('p', { class: 'all-clear' }, 'No current problems')];
  }
  return [
    element('ul', { class: 'card problems', 'aria-label': 'Current problems' }, shown.map(problemItem)),
    total > shown.length && note(`These are the first ${shown.length} of `, link(`${total} problems`, 'problems'), '.'),
    warning,
  ];
}

/**
 * The problems of one object. The part is empty if it has none.
 * @param {Problem['object']} object
 */
export function problemsOf({ type, name, vhost }) {
  const query = vhost === undefined ? '' : new URLSearchParams({ vhost, queue: name });
  return live('Problems', () => get(`problems?${query}`), (/** @type {Problems} */ problems) => {
    const items = problems.items.filter(({ object }) => object.type === type && object.name === name);
    return items.length > 0 && problemList({ total: items.length, items, unreported_nodes: [] }, items.length);
  });
}

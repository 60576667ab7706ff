// The search for a message. The browser requests one step after the other, so leaving the page ends it.
// The address has the conditions, so that a search can be shared.

/** @import { Column, Content, Field, FoundMessage, FoundRemoval, Page, SearchGap, SearchReport } from '../types.js' */
import { get, path } from '../api.js';
import { badge, button, card, counted, note, sentence } from '../components/layout.js';
import { HEADER_FIELD } from '../components/message-browser.js';
import { messageDisclosure } from '../components/message.js';
import { element, link, show } from '../elements.js';
import { count, time, visible } from '../figures.js';
import { bareForm } from '../parts.js';
import { number, table } from '../table.js';
import { vhostField } from '../vhosts.js';

/** No further step is requested once there are this many results. */
const RESULTS_MAX = 500;
const GAP_NAMES_MAX = 5;

/**
 * @param {string} vhost
 * @param {FoundMessage | FoundRemoval} result
 */
const place = (vhost, { object, name }) =>
  element('span', {}, `${object} `, link(name || '(default)', `${object}s`, vhost, name));

/**
 * @param {string} vhost
 * @param {FoundMessage} found
 */
const messageCard = (vhost, found) => element('article', { class: 'card stack' },
  element('p', { class: 'tools' }, badge(found.state, 'accent'), place(vhost, found), element('span', {}, sentence(found.text))),
  element('ul', { class: 'messages' }, element('li', {}, messageDisclosure({ ...found.details, state: found.state }, vhost))));

/**
 * @param {string} vhost
 * @param {FoundRemoval[]} removals
 * @returns {Content[]}
 */
function removalTables(vhost, removals) {
  /** @type {Column<FoundRemoval>[]} */
  const columns = [
    { title: 'From', field: 'name', show: (_, removal) => place(vhost, removal) },
    { title: 'Time', field: 'time', show: time },
    { title: 'ID', field: 'message_id', show: (id, removal) => id ?? removal.correlation_id ?? '–' },
    number('Messages', 'messages'),
    { title: 'Reason', field: 'text', show: (text, { routing_key: key }) => (key === null ? text : `${text}; routing key "${key}"`) },
    { title: 'Rule', field: 'rule' },
    { title: 'Client', field: 'client' },
    { title: 'Sent to', field: 'destinations', show: (_, { destinations }) => (destinations.length === 0 ? '–'
      : element('span', { class: 'tools' }, destinations.map((queue) => link(queue, 'queues', vhost, queue)))) },
  ];
  return [true, false].map((isCertain) => {
    const rows = removals.filter(({ certain }) => certain === isCertain).sort((one, other) => other.time - one.time);
    return rows.length > 0 && table(isCertain ? 'Removed' : 'Removals that may include it', columns, rows);
  });
}

/**
 * @param {SearchGap[]} gaps Those of all steps.
 * @param {boolean} isFound The gaps then matter less, so they open on request.
 */
function gapTable(gaps, isFound) {
  const rows = [...new Set(gaps.map(({ text }) => text))].map((text) => {
    const same = gaps.filter((gap) => gap.text === text);
    const named = [...new Set(same.flatMap((gap) => gap.names))];
    const names = named.slice(0, GAP_NAMES_MAX);
    const more = same.reduce((sum, gap) => sum + gap.count - gap.names.length, named.length - names.length);
    return { why: sentence(text), what: [...names.map(visible), ...(more > 0 ? [`and ${count(more)} more`] : [])] };
  });
  const lines = (/** @type {string[]} */ names) => names.map((name) => element('div', {}, name));
  const shown = rows.length > 0 && table('Not covered', [{ title: 'Why', field: 'why' }, { title: 'What', field: 'what', show: lines }], rows);
  return shown && isFound ? element('details', {}, element('summary', { class: 'quiet' }, 'What the search has not covered'), shown) : shown;
}

/**
 * Runs a search, and shows its results as they arrive.
 * @param {HTMLElement} output
 * @param {Record<string, string | number | undefined>} values The values of the form.
 */
async function search(output, { vhost: chosen, ...conditions }) {
  const vhost = String(chosen);
  // A pasted ID often brings spaces with it.
  const given = Object.entries(conditions).map(([key, value = '']) => [key, key.endsWith('_id') ? String(value).trim() : String(value)]);
  const query = new URLSearchParams(given.filter(([, value]) => value));
  history.replaceState(null, '', `#/search?${new URLSearchParams([['vhost', vhost], ...query])}`);
  let isStopped = false;
  const stop = button('Stop', () => {
    isStopped = true;
    stop.disabled = true;
  });
  const [status, bar] = [element('span', { role: 'status' }, 'Searching…'), element('progress', { 'aria-label': 'Queues done' })];
  const [messages, rest] = [element('section', { class: 'stack' }), element('section', { class: 'stack' })];
  output.replaceChildren(element('p', { class: 'tools' }, status, bar, stop), messages, rest);

  /** @type {FoundRemoval[]} */
  const removals = [];
  /** @type {SearchGap[]} */
  const gaps = [];
  let [examined, done, since, extent, isComplete] = [0, 0, 0, '', false];
  try {
    while (!isComplete && !isStopped && output.isConnected && messages.childElementCount + removals.length < RESULTS_MAX) {
      /** @type {SearchReport} */
      const step = await get(`${path`search/${vhost}`}?${query}`);
      query.set('cursor', step.cursor ?? '');
      isComplete = step.cursor === undefined;
      examined += step.messages_examined;
      done += step.queues_done;
      since = Math.max(since, step.removals_since ?? 0);
      removals.push(...step.removals);
      gaps.push(...step.not_covered);
      messages.append(...step.messages.map((found) => messageCard(vhost, found)));
      show(rest, removalTables(vhost, removals), gapTable(gaps, messages.childElementCount > 0));
      extent = `${counted(messages.childElementCount, 'message')} and ${counted(removals.length, 'removal')} found. `
        + `${counted(examined, 'message')} read, ${count(done)} of ${counted(step.queues_total, 'queue')} done.`;
      status.textContent = `Searching: ${extent}`;
      bar.value = done / Math.max(step.queues_total, 1);
    }
  } finally {
    bar.remove();
    stop.remove();
    status.textContent = extent && `${isComplete ? 'Finished' : 'Stopped before the end'}: ${extent}`;
  }
  if (messages.childElementCount === 0 && !removals.some(({ certain }) => certain)) {
    rest.append(note(since > 0 && `The history of removals begins at ${time(since)}. `,
      'Acknowledged messages are remembered only with the policy key record-acks.'));
  }
  return '';
}

/**
 * @param {string} [vhost]
 * @param {string} [queue]
 * @returns {Page}
 */
export function searchPage(vhost, queue) {
  const output = element('section', { class: 'stack' });
  const [name, label, options] = vhostField();
  const given = new URLSearchParams(location.hash.split('?')[1]);
  /** @type {Field[]} */
  const fields = [
    ['message_id', 'Message ID'],
    ['correlation_id', 'Correlation ID'],
    HEADER_FIELD,
    [name, label, { ...options, ...(vhost && { value: vhost }) }],
    ['queue', 'Only queue', { value: queue }],
    ['exchange', 'Only exchange'],
    ['depth', 'Depth per queue', { type: 'number', min: 1, placeholder: '100000' }],
  ];
  const form = bareForm('Search', fields.map(([key, title, own]) => [key, title, { ...own, ...(given.has(key) && { value: given.get(key) }) }]),
    (/** @type {Record<string, string | number | undefined>} */ values) => search(output, values));
  if (given.size > 1) {
    // A search stops when its output is not in the document, so it starts once the page is shown.
    requestAnimationFrame(() => form.isConnected && form.requestSubmit());
  }
  form.classList.add('inline');
  const help = note('Searching changes nothing. Give only a queue or an exchange to list its latest removals.');
  return { title: 'Find a message', parts: [card('Search', form, help), output] };
}

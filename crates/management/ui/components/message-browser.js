// Browsing the messages of a queue or a delayed exchange, without consuming them.

/** @import { Content, Field, LivePart, MessageFilter, MessageSelection, Named, QueuedMessage } from '../types.js' */
import { get, invalid, path } from '../api.js';
import { element } from '../elements.js';
import { bareForm } from '../parts.js';
import { mayAnywhere } from '../permissions.js';
import { parseJson } from '../values.js';
import { openDiscardDialog } from './discard-dialog.js';
import { button, card, note, onDemand } from './layout.js';
import { PAYLOAD_MAX, messageDisclosure } from './message.js';
import { describeFilter } from './message-selection.js';
import { openMoveDialog } from './move-dialog.js';

const PAGE_SIZE = 25;

/**
 * Pages of messages, with buttons to turn them.
 * @param {(previous: QueuedMessage | undefined, index: number) => string} pathOf Returns the path and query of
 *   a page, given the last message of the page before.
 * @param {(message: QueuedMessage) => Content} drawMessage
 * @param {string} whenEmpty
 * @param {() => void} [onReload]
 */
export function messagePages(pathOf, drawMessage, whenEmpty, onReload) {
  /**
   * The last message of each page before the current one.
   * @type {QueuedMessage[]}
   */
  const passed = [];
  /** @type {QueuedMessage[]} */
  let shown = [];
  let latest = 0;
  const list = element('ul', { class: 'messages', 'aria-label': 'Messages' });
  const previous = button('Previous', () => passed.pop() && part.reload(), { disabled: true });
  const next = button('Next', () => {
    next.disabled = true;
    passed.push(shown[shown.length - 1]);
    return part.reload();
  }, { disabled: true });

  // The list is replaced, not updated, because its rows have state: they can be open or selected.
  async function read() {
    const turn = (latest += 1);
    /** @type {QueuedMessage[]} */
    let found = [];
    try {
      found = await get(`${pathOf(passed.at(-1), passed.length)}&count=${PAGE_SIZE + 1}&truncate=${PAYLOAD_MAX}`);
      return found.length;
    } finally {
      if (turn === latest) {
        shown = found.slice(0, PAGE_SIZE);
        list.replaceChildren(...shown.map((message) => element('li', {}, drawMessage(message))));
        previous.disabled = passed.length === 0;
        next.disabled = found.length <= PAGE_SIZE;
      }
    }
  }
  const part = onDemand('Messages', read, (length) => length === 0 && element('p', { class: 'empty' }, whenEmpty));
  const reload = button('Reload', () => Promise.all([part.reload(), onReload?.()]));
  const pager = element('p', { class: 'tools pager' }, reload, element('span'), previous, next);
  const restart = () => {
    passed.length = 0;
    return part.reload();
  };
  return { node: element('div', {}, list, part.node, pager), refresh: part.refresh, restart };
}

/**
 * The messages that wait in an `x-delayed-message` exchange.
 * @param {string} vhost
 * @param {string} name
 * @returns {LivePart}
 */
export const delayedMessages = (vhost, name) => card('Delayed messages', messagePages(
  (_, index) => `${path`exchanges/${vhost}/${name}/delayed`}?offset=${index * PAGE_SIZE}`,
  (message) => messageDisclosure(message, vhost),
  'No messages are waiting'));

/** @type {Field} */
export const HEADER_FIELD = ['header', 'Header', { placeholder: 'name=value' }];

/** @type {Field} */
export const AGE_FIELD = ['age', 'Age', { choices: [
  ['', 'any'],
  ...[[5, '5 minutes'], [60, 'an hour'], [1440, 'a day']].flatMap(([minutes, caption]) => [
    [`newer_than_ms=${Number(minutes) * 60_000}`, `less than ${caption}`],
    [`older_than_ms=${Number(minutes) * 60_000}`, `more than ${caption}`],
  ]),
] }];

/**
 * As in the API's queries, the value of a header is JSON if it can be, and otherwise a string.
 * @param {string} text
 */
function headerValue(text) {
  try {
    return parseJson(text);
  } catch {
    return text;
  }
}

/**
 * Converts the values of the filter form to the API's filter. Most fields have the names of its conditions.
 * @param {Record<string, any>} values
 * @returns {MessageFilter}
 */
function filterOf({ header, age, message_id: id, ...conditions }) {
  const separator = header?.indexOf('=');
  if (header && separator < 1) {
    throw invalid('Header: expected a name and a value, such as tenant=shop');
  }
  const [bound, ms] = (age ?? '').split('=');
  return {
    ...Object.fromEntries(Object.entries({ ...conditions, message_id: id?.trim() }).filter(([, value]) => (value ?? '') !== '')),
    ...(header && { headers: { [header.slice(0, separator)]: headerValue(header.slice(separator + 1)) } }),
    ...(bound && { [bound]: Number(ms) }),
  };
}

/**
 * Returns the path that lists a selection.
 * @param {Named} queue
 * @param {MessageSelection} selection
 */
function peekPath({ vhost, name }, { filter: { headers = {}, ...conditions }, after }) {
  const query = new URLSearchParams([
    ...Object.entries({ ...conditions, ...(after !== undefined && { after }) }).map(([key, value]) => [key, String(value)]),
    ...Object.entries(headers).map(([key, value]) => ['header', `${key}=${JSON.stringify(value)}`]),
  ]);
  return `${path`queues/${vhost}/${name}/peek`}?${query}`;
}

/**
 * A queue's messages with a filter. Those that match, or those that are selected, can be moved or discarded.
 * @param {Named} queue
 * @param {Field[]} fields The fields of the filter.
 * @param {('Redrive' | 'Move')[]} verbs
 * @param {() => void} [onReload] Called after a move, and by the button Reload.
 * @returns {LivePart & {setFilter(filter: MessageFilter): Promise<unknown>}}
 */
export function messageBrowser(queue, fields, verbs, onReload) {
  /**
   * What the list shows, and what the actions take unless single messages are selected.
   * @type {MessageSelection}
   */
  let listed = { filter: {} };
  /** @type {Set<number>} */
  const selected = new Set();
  const scope = note();
  const showScope = () => {
    const conditions = describeFilter(listed).map((condition) => condition.join(': ')).join('; ');
    scope.textContent = `Applies to ${selected.size > 0 ? `the ${selected.size} selected` : `all waiting messages${conditions && ` with ${conditions}`}`}`;
  };
  showScope();

  const pages = messagePages((previous) => peekPath(queue, { ...listed, after: previous?.entry ?? listed.after }), (message) => [
    element('input', {
      type: 'checkbox',
      'aria-label': `Select message ${message.entry}`,
      checked: selected.has(message.entry),
      // Of the delayed messages, all can be discarded, and the scheduled ones can be moved.
      disabled: !['ready', 'delayed'].includes(message.state),
      onchange: (/** @type {{target: HTMLInputElement}} */ { target }) => {
        selected[target.checked ? 'add' : 'delete'](message.entry);
        showScope();
      },
    }),
    messageDisclosure(message, queue.vhost),
  ], 'No messages', onReload);

  const restart = () => {
    selected.clear();
    showScope();
    return pages.restart();
  };
  /** @type {HTMLFormElement} */
  const form = bareForm('Filter', fields, async (/** @type {Record<string, any>} */ { skip, ...values }) => {
    const filter = filterOf(values);
    // A position would mean other messages as soon as one is consumed, so it is turned into an entry.
    const [skipped] = skip ? await get(`${peekPath(queue, { filter })}&offset=${skip - 1}&count=1&truncate=0`) : [];
    if (skip && !skipped) {
      throw invalid(`Skip: fewer than ${skip} messages match. The list is unchanged.`);
    }
    listed = { filter, after: skipped?.entry };
    await restart();
    return '';
  });
  form.classList.add('inline');

  /** @returns {MessageSelection} */
  const chosen = () => (selected.size > 0 ? { filter: {}, entries: [...selected] } : listed);
  const onDone = () => {
    restart();
    onReload?.();
  };
  const moves = element('div', { class: 'tools' },
    mayAnywhere('write') && verbs.map((verb) => button(`${verb}…`, () => openMoveDialog(verb, queue, chosen(), onDone), { class: verb === 'Redrive' && 'primary' })),
    button('Discard…', () => openDiscardDialog(queue, chosen(), onDone)),
    scope);

  /** @param {MessageFilter} filter The form shows those of its conditions that it has fields for. */
  function setFilter(filter) {
    form.reset();
    for (const [name, value] of Object.entries(filter)) {
      Object.assign(form.elements.namedItem(name) ?? {}, { value });
    }
    listed = { filter };
    return restart();
  }
  return { ...card('Messages', form, moves, pages), setFilter };
}

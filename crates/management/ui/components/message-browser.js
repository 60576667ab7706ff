// Browsing the messages of a queue or a delayed exchange, without consuming them.

/** @import { Content, Field, LivePart, MessageFilter, Named, QueuedMessage } from '../types.js' */
import { Refusal, get, path } from '../api.js';
import { element } from '../elements.js';
import { bareForm } from '../parts.js';
import { openDiscardDialog } from './discard-dialog.js';
import { button, card, note, onDemand } from './layout.js';
import { PAYLOAD_MAX, messageDisclosure } from './message.js';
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
 * Converts the values of the filter form to the API's filter.
 * @param {Record<string, any>} values
 * @returns {MessageFilter}
 */
function filterOf({
  reason, died_in: diedIn, application_reason: applicationReason, priority, type, routing_key: key, header, age, message_id: id,
}) {
  const separator = header?.indexOf('=');
  if (header && separator < 1) {
    throw new Refusal(0, { reason: 'Header: expected a name and a value, such as tenant=shop' });
  }
  const [bound, ms] = (age ?? '').split('=');
  return {
    ...(reason && { reason }),
    ...(id && { message_id: id }),
    ...(diedIn && { died_in: diedIn }),
    ...(applicationReason && { application_reason: applicationReason }),
    ...(priority !== undefined && { priority }),
    ...(type && { type }),
    ...(key && { routing_key: key }),
    ...(header && { headers: { [header.slice(0, separator)]: header.slice(separator + 1) } }),
    ...(bound && { [bound]: Number(ms) }),
  };
}

/**
 * A queue's messages with a filter. Those that match, or those that are selected, can be moved or discarded.
 * @param {Named} queue
 * @param {Field[]} fields The fields of the filter.
 * @param {('Redrive' | 'Move')[]} verbs
 * @param {() => void} [onReload] Called after a move, and by the button Reload.
 * @returns {LivePart & {setFilter(values: Record<string, string>): void}}
 */
export function messageBrowser(queue, fields, verbs, onReload) {
  /** @type {MessageFilter} */
  let filter = {};
  let [state, offset] = ['', 0];
  /** @type {Set<number>} */
  const selected = new Set();
  const scope = note();
  const showScope = () => {
    const all = Object.keys(filter).length > 0 ? 'all waiting messages that match the filter' : 'all waiting messages';
    scope.textContent = `Applies to ${selected.size > 0 ? `the ${selected.size} selected` : all}`;
  };
  showScope();

  const pages = messagePages((previous) => {
    const { headers = {}, ...conditions } = filter;
    const query = new URLSearchParams([
      ...Object.entries(conditions).map(([name, value]) => [name, String(value)]),
      ...Object.entries(headers).map((header) => ['header', header.join('=')]),
      ...(state ? [['state', state]] : []),
      previous ? ['after', String(previous.entry)] : ['offset', String(offset)],
    ]);
    return `${path`queues/${queue.vhost}/${queue.name}/peek`}?${query}`;
  }, (message) => [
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
  const form = bareForm('Filter', fields, async (/** @type {Record<string, any>} */ values) => {
    filter = filterOf(values);
    [state, offset] = [values.state, values.offset ?? 0];
    await restart();
    return '';
  });
  form.classList.add('inline');

  const moves = element('div', { class: 'tools' },
    verbs.map((verb) => button(`${verb}…`, () => openMoveDialog(verb, queue, filter, [...selected], () => {
      restart();
      onReload?.();
    }), { class: verb === 'Redrive' && 'primary' })),
    button('Discard…', () => openDiscardDialog(path`queues/${queue.vhost}/${queue.name}/discard`, queue.name, filter, [...selected], () => {
      restart();
      onReload?.();
    })),
    scope);

  /** @param {Record<string, string>} values */
  function setFilter(values) {
    form.reset();
    for (const [name, value] of Object.entries(values)) {
      /** @type {HTMLInputElement} */ (form.elements.namedItem(name)).value = value;
    }
    form.requestSubmit();
  }
  return { ...card('Messages', form, moves, pages), setFilter };
}

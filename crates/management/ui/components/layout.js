// The building blocks of pages: headers, tabs, cards, tiles, badges and meters, and parts that load data.

/** @import { Content, LivePart, Page, Part, Tone, Usage } from '../types.js' */
import { Refusal, changeCount } from '../api.js';
import { element, link, show } from '../elements.js';
import { bytes, visible } from '../figures.js';
import { live, refused, tell } from '../parts.js';

/** @param {Part} part */
const nodeOf = (part) => (typeof part === 'string' || part instanceof Node ? part : part.node);

/** @param {Part[]} parts */
const refreshAll = (parts) =>
  Promise.all(parts.map((part) => (typeof part === 'string' || part instanceof Node ? undefined : part.refresh())));

/**
 * Puts parts into one element, and refreshes them together.
 * @param {string} className `stack` for a column, `pair` for two columns.
 * @param {Part[]} parts
 * @returns {LivePart}
 */
export const group = (className, ...parts) =>
  ({ node: element('section', { class: className }, parts.map(nodeOf)), refresh: () => refreshAll(parts) });

/**
 * @param {string} title
 * @param {Part[]} parts
 */
export const card = (title, ...parts) => group('card', element('h2', {}, title), ...parts);

/**
 * @param {Page} page
 * @returns {HTMLElement}
 */
export function pageHeader({ title, trail = [], actions = [] }) {
  return element('div', { class: 'page-header' },
    element('div', {},
      trail.length > 0 && element('p', { class: 'trail' }, trail.map((step) => element('span', {}, typeof step === 'string' ? visible(step) : step))),
      element('h1', { tabindex: -1 }, visible(title))),
    element('div', { class: 'buttons' }, actions));
}

/**
 * @param {string} label
 * @param {string[][]} entries The caption of each tab, followed by the segments of its address.
 * @param {string} current The last segment of the current tab's address.
 * @returns {HTMLElement}
 */
export function tabs(label, entries, current) {
  return element('nav', { class: 'tabs', 'aria-label': label }, entries.map(([caption, ...route]) => {
    const tab = link(caption, ...route);
    tab.setAttribute('aria-current', route.at(-1) === current ? 'page' : 'false');
    return tab;
  }));
}

/**
 * A row of key figures.
 * @param {([label: string, value: Content, note?: Content] | false)[]} figures
 * @returns {HTMLElement}
 */
export function tiles(figures) {
  return element('dl', { class: 'tiles' }, figures.map((figure) => figure && element('div', {},
    element('dt', {}, figure[0]),
    element('dd', {}, figure[1], figure[2] && element('small', {}, figure[2])))));
}

/**
 * @param {Content} caption
 * @param {Tone} [tone]
 * @param {string} [title] The tooltip.
 * @returns {HTMLElement}
 */
export const badge = (caption, tone = 'neutral', title) => element('span', { class: `badge ${tone}`, title }, caption);

/**
 * @param {Content[]} content
 * @returns {HTMLElement}
 */
export const note = (...content) => element('p', { class: 'note' }, ...content);

/**
 * Returns a text with its first letter in upper case, unless it starts with a key or a file name.
 * @param {string} words
 */
export const sentence = (words) => words.replace(/^[a-z](?=[a-z]*(:? |$))/, (letter) => letter.toUpperCase());

/**
 * Returns a number with its noun, such as `1 queue` or `2 queues`.
 * @param {number} number
 * @param {string} noun
 */
export const counted = (number, noun) => `${number.toLocaleString('en')} ${noun}${number === 1 ? '' : 's'}`;

/**
 * A bar that changes its colour as it approaches the limit.
 * @param {string} label
 * @param {number} used
 * @param {number} limit
 * @returns {HTMLElement}
 */
export const meter = (label, used, limit) =>
  element('meter', { max: limit, value: used, low: limit * 0.75, high: limit * 0.9, optimum: 0, 'aria-label': label });

/**
 * @param {string} label
 * @param {Usage | undefined} usage
 * @returns {Content}
 */
export function usageMeter(label, usage) {
  if (!usage) {
    return '–';
  }
  const { used_bytes: used, limit_bytes: limit, reached } = usage;
  return element('span', { class: 'usage' },
    limit !== null && meter(label, used, limit),
    element('span', {}, bytes(used), element('span', { class: 'quiet' }, limit === null ? ', no limit' : ` of ${bytes(limit)}`)),
    reached && badge('limit reached', 'bad'));
}

/**
 * A button that shows the broker's reason if its action is refused.
 * @param {string} caption
 * @param {() => unknown} act
 * @param {Record<string, unknown>} [attributes]
 * @returns {HTMLButtonElement}
 */
export function button(caption, act, attributes) {
  const onclick = async () => {
    try {
      await act();
    } catch (error) {
      tell(refused(error, `${caption}: `).textContent, true);
    }
  };
  return element('button', { type: 'button', onclick, ...attributes }, caption);
}

/**
 * @param {string} label
 * @param {Map<string, string>} choices Captions by value.
 * @param {string} current
 * @param {(value: string) => void} choose
 * @returns {HTMLSelectElement}
 */
export function select(label, choices, current, choose) {
  /** @type {HTMLSelectElement} */
  const node = element('select', { 'aria-label': label, onchange: () => choose(node.value) },
    [...choices].map(([value, caption]) => element('option', { value, selected: value === current }, visible(caption))));
  return node;
}

/**
 * Lets the parts of one refresh share a request.
 * @template T
 * @param {() => Promise<T>} read
 * @returns {() => Promise<T>}
 */
export function shared(read) {
  /** @type {Promise<T> | undefined} */
  let pending;
  return () => {
    if (!pending) {
      pending = read();
      queueMicrotask(() => {
        pending = undefined;
      });
    }
    return pending;
  };
}

/**
 * The parts that show one object. They are built once the object has been read, and each refresh reads
 * it again. While that fails, the reason is shown in one place, above the last known state.
 * @template T
 * @param {string} name
 * @param {() => Promise<T>} read
 * @param {(first: T, current: () => Promise<T>) => Part[]} build
 * @param {() => Content} [whenMissing] What to offer if the object does not exist.
 * @returns {LivePart}
 */
export function loaded(name, read, build, whenMissing) {
  const failure = element('section', { class: 'failure', role: 'alert' });
  const content = element('section', { class: 'stack' });
  /** @type {Part[] | undefined} */
  let parts;
  /** @type {T} */
  let object;
  let latest = 0;
  async function refresh() {
    const turn = (latest += 1);
    const result = await read().then((value) => ({ value }), (error) => ({ error }));
    if (turn !== latest) {
      return;
    }
    const isMissing = 'error' in result && result.error instanceof Refusal && result.error.status === 404;
    content.hidden = isMissing;
    content.classList.toggle('stale', 'error' in result);
    if ('error' in result) {
      show(failure, refused(result.error, `${name}: `), isMissing && whenMissing?.());
      return;
    }
    show(failure);
    object = result.value;
    if (!parts) {
      parts = build(object, async () => object);
      content.append(...parts.map(nodeOf));
    }
    await refreshAll(parts);
  }
  return { node: element('section', { class: 'stack' }, failure, content), refresh };
}

/**
 * A report that is too costly for every refresh. It is read when the page opens, after the user has
 * changed something, and by `reload`.
 * @template T
 * @param {string} name
 * @param {() => Promise<T>} read
 * @param {(report: T) => Content} draw
 * @returns {LivePart & {reload: () => Promise<unknown>}}
 */
export function onDemand(name, read, draw) {
  const part = live(name, read, draw);
  part.node.append(note('Loading…'));
  let readAt = -1;
  const reload = () => {
    readAt = changeCount();
    return part.refresh();
  };
  return { node: part.node, reload, refresh: async () => readAt === changeCount() || reload() };
}

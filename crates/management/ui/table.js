// Tables, and lists of any length of which the broker sorts, filters and cuts the page that is seen.
// Knows the queries of lists, not what is in them.

import { get, path } from './api.js';
import { element } from './elements.js';
import { count, rate, text, titleOf } from './figures.js';
import { live } from './parts.js';

/** A column: its field in the API's rows, and how to show its value, for which the row is at hand. */
export const column = (title, field, show = text) => ({ title, field, show });
export const columns = (...fields) => fields.map((field) => column(titleOf(field), field));
export const number = (title, field, show = count) => ({ title, field, show, isNumber: true });
export const traffic = (title, key) => number(title, `message_stats.${key}_details.rate`, rate);

/** Rows of a table: some lists come whole, whatever their length. */
const ROWS_MAX = 500;

export function table(title, shown, all, heading = head) {
  const rows = all.slice(0, ROWS_MAX);
  const caption = rows.length < all.length ? `${title}: the first ${rows.length} of ${count(all.length)}` : title;
  const cells = (row) => shown.map(({ field, show, isNumber }, index) =>
    element(index === 0 ? 'th' : 'td', { scope: index === 0 && 'row', class: isNumber && 'number' },
      show(field.split('.').reduce((value, key) => value?.[key], row), row)));
  const none = element('tr', {}, element('td', { colspan: shown.length }, 'None'));
  // Wide tables scroll in a frame, which the keyboard must reach.
  return element('div', { class: 'table', tabindex: 0, role: 'region', 'aria-label': caption },
    element('table', {},
      element('caption', {}, caption),
      element('thead', {}, element('tr', {}, shown.map((column) => heading(column)))),
      element('tbody', {}, rows.length > 0 ? rows.map((row) => element('tr', {}, cells(row))) : none)));
}

const head = ({ title, isNumber }, order = false, content = title) =>
  element('th', { scope: 'col', class: isNumber && 'number', 'aria-sort': order }, content);

/** Virtual hosts that the user sees, and the one that lists are narrowed to; empty for all. */
const vhosts = { names: [], chosen: '' };

export async function readVhosts() {
  vhosts.names = (await get('vhosts?columns=name')).map(({ name }) => name);
  vhosts.chosen = vhosts.names.includes(vhosts.chosen) ? vhosts.chosen : '';
}

/** The field of a form that asks for a virtual host. */
export const vhostField = () =>
  ['vhost', 'Virtual host', { choices: vhosts.names, value: vhosts.chosen || vhosts.names[0] }];

/** How each list was last looked at, for those who come back to it. */
const views = new Map();
const FIRST_VIEW = { page: 1, size: 100, sort: '', reverse: false, name: '', regex: false };

/** The list of all `kind`; `ofVhost` tells the path of those in one virtual host, if there is one. */
export function list(title, kind, shown, ofVhost) {
  const view = views.get(kind) ?? { ...FIRST_VIEW };
  views.set(kind, view);
  const fields = new Set(['name', 'vhost', ...shown.map(({ field }) => field)].filter(Boolean));
  async function read() {
    const query = new URLSearchParams({
      page: view.page, page_size: view.size, name: view.name, use_regex: view.regex, sort: view.sort,
      sort_reverse: view.reverse, columns: [...fields],
    });
    const from = ofVhost && vhosts.chosen ? ofVhost(vhosts.chosen) : kind;
    try {
      const answer = await get(`${from}?${query}`);
      return Array.isArray(answer) ? filtered(answer, view) : answer;
    } catch (refusal) {
      if (refusal.kind !== 'page_out_of_range' || view.page === 1) {
        throw refusal;
      }
      view.page = 1;
      return read();
    }
  }
  const part = live(title, read, (answer) => [
    pager(answer, (page) => look({ page })),
    table(title, shown, answer.items, (column) => sortable(column, view, look)),
  ]);
  function look(changes) {
    Object.assign(view, { page: 1 }, changes);
    return part.refresh();
  }
  return { node: element('section', {}, tools(view, look, ofVhost), part.node), refresh: part.refresh };
}

/** Connections and channels of one virtual host come whole, and are filtered here. */
function filtered(rows, { name: part, regex }) {
  const isFound = (name) => (regex ? matches(name, part) : name.toLowerCase().includes(part.toLowerCase()));
  const items = rows.filter((row) => isFound(row.name));
  return { items, page: 1, page_count: 1, filtered_count: items.length, total_count: rows.length };
}

function matches(name, pattern) {
  try {
    return new RegExp(pattern, 'i').test(name);
  } catch {
    // Half of an expression is typed: it matches nothing, as with the broker.
    return false;
  }
}

function sortable(column, view, look) {
  if (!column.field) {
    return head(column);
  }
  const isSorted = view.sort === column.field;
  // Of numbers the greatest are looked for first.
  const reverse = isSorted ? !view.reverse : Boolean(column.isNumber);
  const onclick = () => look({ sort: column.field, reverse });
  return head(column, isSorted && (view.reverse ? 'descending' : 'ascending'),
    element('button', { type: 'button', onclick }, column.title));
}

function pager({ page, page_count: pages, filtered_count: found, total_count: all }, turnTo) {
  const step = (caption, to) =>
    element('button', { type: 'button', disabled: to < 1 || to > pages, onclick: () => turnTo(to) }, caption);
  return element('p', { class: 'tools' }, step('Previous', page - 1), step('Next', page + 1),
    `Page ${count(page)} of ${count(Math.max(pages, 1))}, matching items: ${count(found)} of ${count(all)}`);
}

/** The pause after a key before the broker is asked. */
const TYPING_MS = 250;

function tools(view, look, ofVhost) {
  let typing;
  const search = ({ target }) => {
    clearTimeout(typing);
    typing = setTimeout(() => look({ name: target.value }), TYPING_MS);
  };
  const chooseVhost = ({ target }) => {
    vhosts.chosen = target.value;
    look({});
  };
  const option = (value, chosen, label = value) => element('option', { value, selected: value === chosen }, label);
  return element('p', { class: 'tools' },
    ofVhost && element('label', {}, 'Virtual host ', element('select', { onchange: chooseVhost },
      option('', vhosts.chosen, 'all'), vhosts.names.map((name) => option(name, vhosts.chosen)))),
    element('label', {}, 'Name ', element('input', { type: 'search', value: view.name, oninput: search })),
    element('label', {}, element('input', {
      type: 'checkbox', checked: view.regex, onchange: ({ target }) => look({ regex: target.checked }),
    }), ' regular expression'),
    element('label', {}, 'Rows ', element('select', { onchange: ({ target }) => look({ size: Number(target.value) }) },
      [20, 100, 500].map((size) => option(size, view.size)))));
}

// Tables, and lists of any length of which the broker sorts, filters and cuts the page that is seen.
// Knows the queries of lists, not what is in them.

import { get, invalid } from './api.js';
import { columnChoice } from './components/column-choice.js';
import { rowSelection } from './components/selection.js';
import { element } from './elements.js';
import { count, rate, text, titleOf, withNames } from './figures.js';
import { live } from './parts.js';
import { chosenVhost } from './vhosts.js';

/** A column: its field in the API's rows, and how to show its value, for which the row is at hand. */
export const column = (title, field, show = text) => ({ title, field, show });
export const columns = (...fields) => fields.map((field) => column(titleOf(field), field));
export const number = (title, field, show = count) => ({ title, field, show, isNumber: true });
export const traffic = (title, key) => number(title, `message_stats.${key}_details.rate`, rate);

/** Rows of a table: some lists come whole, whatever their length. */
const ROWS_MAX = 500;
/** How many columns fit side by side on a phone. */
const NARROW_COLUMNS_MAX = 2;

export function table(title, shown, all, heading = head) {
  const rows = all.slice(0, ROWS_MAX);
  const caption = rows.length < all.length ? `${title}: the first ${rows.length} of ${count(all.length)}` : title;
  const first = shown.findIndex(({ isCheckbox }) => !isCheckbox);
  // On a narrow screen, the rows of a wide table become blocks, in which each cell shows its label.
  const isWide = shown.length > NARROW_COLUMNS_MAX;
  const cells = (row) => shown.map(({ title, field, show = text, isNumber }, index) =>
    element(index === first ? 'th' : 'td',
      { scope: index === first && 'row', class: isNumber && 'number', 'data-label': isWide && index > first && title !== 'Actions' && title },
      show(field.split('.').reduce((value, key) => value?.[key], row), row)));
  const none = element('tr', {}, element('td', { colspan: shown.length, class: 'empty' }, 'None'));
  // Wide tables scroll in a frame, which the keyboard must reach.
  return element('div', { class: 'table', tabindex: 0, role: 'region', 'aria-label': caption },
    element('table', { class: isWide && 'wide' },
      element('caption', {}, caption),
      element('thead', {}, element('tr', {}, shown.map((column) => heading(column)))),
      element('tbody', {}, rows.length > 0 ? rows.map((row) => element('tr', {}, cells(row))) : none)));
}

const head = ({ title, isNumber }, order = false, content = title) =>
  element('th', { scope: 'col', class: isNumber && 'number', 'aria-sort': order }, content);

/** How each list was last looked at, for those who come back to it. */
const views = new Map();
const FIRST_VIEW = { page: 1, size: 100, sort: '', reverse: false, name: '', regex: false, filter: '', vhost: '' };

/**
 * The list of all `kind`; `ofVhost` tells the path of those in one virtual host, if there is one.
 * `options.filters` are pairs of `FIELD=VALUE` and a caption; `options.bulk` are actions on selected rows.
 */
export function list(title, kind, all, ofVhost, options) {
  const view = views.get(kind) ?? { ...FIRST_VIEW };
  views.set(kind, view);
  const choice = columnChoice(kind, all, () => refresh());
  const selection = options?.bulk?.length > 0 ? rowSelection(options.bulk) : undefined;
  async function read() {
    if (ofVhost && view.vhost !== chosenVhost()) {
      Object.assign(view, { page: 1, vhost: chosenVhost() });
      selection?.clear();
    }
    const query = new URLSearchParams({
      page: view.page, page_size: view.size, name: view.name, use_regex: view.regex, sort: view.sort,
      sort_reverse: view.reverse, columns: choice.fields(), paged: true,
      ...(view.filter && { filter: view.filter }),
    });
    const from = view.vhost ? ofVhost(view.vhost) : kind;
    // Another read may return to the first page while this one waits.
    const isFirstPage = view.page === 1;
    try {
      const answer = await get(`${from}?${query}`);
      if (view.regex && answer.filtered_count === 0) {
        checkRegex(view.name);
      }
      // The first page beyond the end is empty, and not refused.
      if (answer.items.length > 0 || isFirstPage) {
        return answer;
      }
    } catch (refusal) {
      if (refusal.kind !== 'page_out_of_range' || isFirstPage) {
        throw refusal;
      }
    }
    view.page = 1;
    return read();
  }
  const part = live(title, read, (answer) => [
    table(title, [selection?.column() ?? [], choice.shown()].flat(), answer.items,
      (column) => sortable(column, view, look)),
    pager(answer, view.vhost, (page) => look({ page })),
  ]);
  async function refresh() {
    await part.refresh();
    selection?.update(part.node);
  }
  function look(changes) {
    Object.assign(view, { page: 1 }, changes);
    selection?.clear();
    return refresh();
  }
  const toolbar = tools(view, look, options?.filters, choice.node);
  const heading = element('h2', {}, title);
  return { node: element('section', { class: 'card list' }, heading, toolbar, part.node, selection?.node), refresh };
}

/** The API answers an invalid expression with an empty list. */
function checkRegex(pattern) {
  try {
    // Browsers do not know flags such as (?i).
    new RegExp(pattern.replace(/^\(\?[a-z]+\)/, ''));
  } catch (error) {
    throw invalid(`${error.message}. Correct the search, or turn Regex off.`);
  }
}

function sortable(column, view, look) {
  if (!column.field || column.isUnsorted) {
    return head(column);
  }
  const isSorted = view.sort === column.field;
  // Of numbers the greatest are looked for first.
  const reverse = isSorted ? !view.reverse : Boolean(column.isNumber || column.isDescending);
  const onclick = () => look({ sort: column.field, reverse });
  return head(column, isSorted && (view.reverse ? 'descending' : 'ascending'),
    element('button', { type: 'button', onclick }, column.title));
}

function pager({ page, page_count: pages, filtered_count: found, total_count: all }, vhost, turnTo) {
  const step = (caption, to) =>
    element('button', { type: 'button', disabled: to < 1 || to > pages, onclick: () => turnTo(to) }, caption);
  const onkeydown = ({ key, target }) => {
    if (key === 'Enter' && target.value !== '' && target.reportValidity()) {
      turnTo(Number(target.value));
      target.value = '';
    }
  };
  return element('p', { class: 'tools pager' },
    element('span', {}, found === all ? `${count(all)} in total` : `${count(found)} of ${count(all)} match`,
      vhost && withNames` in virtual host ${vhost}`),
    pages > 1 && [`Page ${count(page)} of ${count(pages)}`, step('Previous', page - 1), step('Next', page + 1),
      element('input', { type: 'number', min: 1, max: pages, placeholder: 'Go to', 'aria-label': 'Go to page', onkeydown })]);
}

/** The pause after a key before the broker is asked. */
const TYPING_MS = 250;

function tools(view, look, filters, columnMenu) {
  let typing;
  const search = ({ target }) => {
    clearTimeout(typing);
    typing = setTimeout(() => look({ name: target.value }), TYPING_MS);
  };
  const option = (value, chosen, label = value) => element('option', { value, selected: value === chosen }, label);
  return element('div', { class: 'tools' },
    element('input', { type: 'search', value: view.name, oninput: search, placeholder: 'Search', 'aria-label': 'Search' }),
    element('label', {}, element('input', {
      type: 'checkbox', checked: view.regex, onchange: ({ target }) => look({ regex: target.checked }),
    }), ' Regex'),
    filters && element('select', { onchange: ({ target }) => look({ filter: target.value }), 'aria-label': 'Filter' },
      option('', view.filter, 'No filter'), filters.map(([filter, caption]) => option(filter, view.filter, caption))),
    element('select', { onchange: ({ target }) => look({ size: Number(target.value) }), 'aria-label': 'Rows per page' },
      [20, 100, 500].map((size) => option(size, view.size, `${size} rows`))),
    columnMenu);
}

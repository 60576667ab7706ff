// Selecting rows of a list, and running an action on all of them.

/** @import { BulkAction, Column, Named } from '../types.js' */
import { element } from '../elements.js';
import { count, visible, withNames } from '../figures.js';
import { moveOn, refused, tell } from '../parts.js';
import { confirmed, openDialog } from './dialog.js';
import { button, counted, note } from './layout.js';

/** How many requests of a bulk action run at the same time. */
const CONCURRENCY = 4;

/** @param {Named} row */
const describe = ({ name, vhost }) => `${visible(name) || '(default)'}${vhost === undefined ? '' : withNames` in ${vhost}`}`;

/**
 * Asks before an action, with the number of the messages that it would delete.
 * @param {string} title
 * @param {BulkAction} action
 * @param {Named[]} rows
 */
async function ask(title, { caption, noun, warning, messagesOf }, rows) {
  const numbers = messagesOf ? await Promise.all(rows.map(messagesOf)) : [];
  const known = numbers.filter((number) => number !== undefined);
  const total = messagesOf && element('p', {}, 'That is ', element('strong', {}, counted(known.reduce((sum, number) => sum + number, 0), 'message')), ' now',
    known.length < rows.length ? `, and an unknown number in ${counted(rows.length - known.length, noun)}.` : '.');
  const names = element('ul', { class: 'names', tabindex: 0 }, rows.map((row, index) =>
    element('li', {}, describe(row), messagesOf && `: ${numbers[index] === undefined ? 'unknown' : count(numbers[index])}`)));
  return confirmed(`${title}?`, caption, note(warning), total, names);
}

/**
 * Runs the action with one request per row, so that each failure has its own reason. Closing the dialog
 * stops it.
 * @param {BulkAction} action
 * @param {Named[]} rows
 * @returns {Promise<Named[]>} The rows for which it succeeded.
 */
async function runBulk(action, rows) {
  const { caption, noun, warning, run } = action;
  const title = `${caption} ${counted(rows.length, noun)}`;
  if (warning && !(await ask(title, action, rows))) {
    return [];
  }
  const progress = element('progress', { max: rows.length, value: 0, 'aria-label': 'Progress' });
  const failures = element('div', { role: 'alert' });
  const dialog = openDialog(title, progress, failures);
  const waiting = rows.values();
  /** @type {Named[]} */
  const succeeded = [];
  const work = async () => {
    for (const row of waiting) {
      if (!dialog.open) {
        return;
      }
      try {
        await run(row);
        succeeded.push(row);
      } catch (error) {
        failures.append(refused(error, `${describe(row)}: `));
      }
      progress.value += 1;
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
  if (succeeded.length === rows.length) {
    dialog.close();
    tell(`${title}: done`);
  } else {
    const outcome = `Done for ${succeeded.length} of ${counted(rows.length, noun)}.`;
    progress.replaceWith(note(outcome));
    tell(`${caption}: ${outcome}`, true);
  }
  moveOn();
  return succeeded;
}

/**
 * The selection follows the objects, not the positions, when a refresh reorders the rows.
 * @param {BulkAction[]} actions
 */
export function rowSelection(actions) {
  /**
   * The selected rows as JSON, which is also the value of their checkboxes.
   * @type {Set<string>}
   */
  const selected = new Set();
  /** @param {Named} row */
  const keyOf = ({ name, vhost }) => JSON.stringify({ name, vhost });
  /** @type {HTMLElement | undefined} */
  let list;
  /** @returns {HTMLInputElement[]} */
  const checkboxes = () => [.../** @type {NodeListOf<HTMLInputElement>} */ (list?.querySelectorAll('[type=checkbox]') ?? [])];

  const summary = element('strong', { role: 'status' });
  const node = element('div', { class: 'tools bulk', role: 'group', 'aria-label': 'Selected rows', hidden: true },
    summary,
    actions.map((action) => button(action.caption, async () => {
      // Counting takes a while, in which a second click must not start the action again.
      if (node.ariaBusy !== 'true') {
        node.ariaBusy = 'true';
        const done = await runBulk(action, [...selected].map((key) => JSON.parse(key))).finally(() => node.removeAttribute('aria-busy'));
        done.forEach((row) => selected.delete(keyOf(row)));
        update();
      }
    }, { class: action.warning && 'danger' })),
    button('Clear selection', clear));

  /** @param {HTMLElement} [drawn] The list, after it was redrawn. */
  function update(drawn = list) {
    list = drawn;
    const [all, ...rows] = checkboxes();
    for (const row of rows) {
      row.checked = selected.has(row.value);
    }
    if (all) {
      all.checked = rows.length > 0 && rows.every(({ checked }) => checked);
      all.indeterminate = !all.checked && rows.some(({ checked }) => checked);
    }
    node.hidden = selected.size === 0;
    summary.textContent = `${selected.size} selected`;
  }

  function clear() {
    selected.clear();
    update();
  }

  /** @param {{target: HTMLInputElement}} event */
  function onchange({ target }) {
    const [all, ...rows] = checkboxes();
    for (const { value } of target === all ? rows : [target]) {
      selected[target.checked ? 'add' : 'delete'](value);
    }
    update();
  }

  /** @returns {Column<Named>} */
  const column = () => ({
    title: element('input', { type: 'checkbox', 'aria-label': 'Select all rows of this page', onchange }),
    field: '',
    isCheckbox: true,
    show: (_, row) => actions.some(({ appliesTo }) => appliesTo?.(row) ?? true)
      && element('input', { type: 'checkbox', value: keyOf(row), 'aria-label': `Select ${describe(row)}`, onchange }),
  });
  return { node, column, update, clear };
}

// An editor for a policy's definition or a queue's arguments, with the broker's hints for each key.

/** @import { Control, Hint, Table } from '../types.js' */
import { get, invalid } from '../api.js';
import { element } from '../elements.js';
import { amountHint, typedAmount, typedJson } from '../parts.js';
import { ExactInteger, writeAmount } from '../values.js';
import { button } from './layout.js';

/** @returns {Promise<{policy_keys: Hint[], queue_arguments: Hint[]}>} */
export const readHints = () => get('setting-hints');

/**
 * Returns whether the hint's input can show a value without changing it.
 * @param {Hint} hint
 * @param {unknown} value
 */
function fits({ type, choices }, value) {
  if (value === undefined) {
    return true;
  }
  if (type === 'integer' && !choices) {
    return Number.isInteger(value) || value instanceof ExactInteger;
  }
  return choices ? choices.some((choice) => choice === value) : typeof value === type && !/[\r\n]/.test(String(value));
}

/**
 * The row of a key that the broker describes.
 * @param {Hint} hint
 * @param {unknown} value
 * @returns {{cells: HTMLElement[], read(): [string, unknown]}}
 */
function hintedRow({ name, description, type, choices, unit }, value) {
  const options = type === 'boolean' ? ['true', 'false'] : choices;
  const isNumber = !options && type !== 'string';
  const written = isNumber && value !== undefined ? writeAmount(/** @type {number} */ (value), unit) : value;
  const input = options
    ? element('select', { 'aria-label': name }, options.map((option) => element('option', { selected: option === String(value) }, option)))
    : element('input', { 'aria-label': name, value: written, required: isNumber });
  // The broker checks the range, so that its reason is the one that the user sees.
  function parse() {
    if (!isNumber) {
      return type === 'boolean' ? input.value === 'true' : input.value;
    }
    return type === 'number' && /^\d+\.\d+$/.test(input.value) ? Number(input.value) : typedAmount(name, input.value, unit);
  }
  const help = element('small', {}, description, isNumber && unit && amountHint(input, unit));
  return { cells: [element('code', {}, name), input, help], read: () => [name, parse()] };
}

/**
 * The row of any other key, whose value is written as JSON.
 * @param {string} name
 * @param {unknown} value
 * @returns {ReturnType<typeof hintedRow>}
 */
function freeRow(name, value) {
  const key = element('input', { 'aria-label': 'Key', value: name, placeholder: 'key', required: true });
  const input = element('input', { 'aria-label': 'Value as JSON', value: JSON.stringify(value), required: true });
  /** @returns {[string, unknown]} */
  const read = () => [key.value, typedJson(key.value, input.value)];
  return { cells: [key, input, element('small', {}, 'The value is JSON, such as 5, true or "text".')], read };
}

/**
 * @param {string} legend
 * @param {Hint[]} hints
 * @param {Table} initial
 * @param {(hint: Hint, valueOf: (field: string) => unknown) => boolean} applies Whether to offer a key,
 *   given the other fields of the form.
 * @returns {Control}
 */
export function settingsEditor(legend, hints, initial, applies) {
  /** @type {Map<HTMLElement, {name: string, read(): [string, unknown]}>} */
  const rows = new Map();
  const container = element('div', {});
  const picker = element('select', { 'aria-label': 'Key to add' });
  const preview = element('small', {});
  /** @type {Hint[]} */
  let offered = [];

  function updatePicker() {
    const used = new Set([...rows.values()].map(({ name }) => name));
    const picked = picker.selectedOptions[0]?.value;
    const option = (/** @type {string} */ value, /** @type {string} */ caption) =>
      element('option', { value, selected: value === picked }, caption);
    picker.replaceChildren(
      ...offered.filter(({ name }) => !used.has(name)).map(({ name }) => option(name, name)), option('', 'Another key…'));
    preview.textContent = offered.find(({ name }) => name === picker.value)?.description ?? '';
  }

  /**
   * @param {string} name
   * @param {unknown} [value]
   */
  function addRow(name, value) {
    const hint = hints.find((candidate) => candidate.name === name);
    const { cells: [key, input, help], read } = hint && fits(hint, value) ? hintedRow(hint, value) : freeRow(name, value);
    const remove = button('Remove', () => {
      rows.delete(row);
      row.remove();
      updatePicker();
      picker.focus();
      picker.dispatchEvent(new Event('input', { bubbles: true }));
    }, { 'aria-label': `Remove ${name}` });
    const row = element('div', { class: 'setting' }, key, input, remove, help);
    rows.set(row, { name, read });
    container.append(row);
    return name ? input : key;
  }
  Object.entries(initial).forEach(([name, value]) => addRow(name, value));

  const add = button('Add key', () => {
    addRow(picker.value).focus();
    updatePicker();
  });
  return {
    node: element('fieldset', {}, element('legend', {}, legend), container, element('div', { class: 'setting' }, picker, add, preview)),
    read() {
      const entries = [...rows.values()].map((row) => row.read());
      const repeated = entries.find(([name], at) => entries.findIndex(([other]) => other === name) !== at);
      if (repeated) {
        throw invalid(`${repeated[0]} is given twice. Remove one of them.`);
      }
      return Object.fromEntries(entries);
    },
    update(form) {
      const values = new FormData(form);
      offered = hints.filter((hint) => hint.has_effect && applies(hint, (field) => values.get(field)));
      updatePicker();
    },
  };
}

// The menu in which the user chooses the columns of a list. The browser remembers the choice.

/** @import { Column } from '../types.js' */
import { element } from '../elements.js';
import { preference, setPreference } from '../session.js';

/**
 * A list without optional columns has no menu, and requests whole rows.
 * @param {string} listName
 * @param {Column<any>[]} columns The first one is always shown.
 * @param {() => void} onChange
 * @returns {{node?: HTMLElement, shown(): Column<any>[], fields(): string}}
 */
export function columnChoice(listName, columns, onChange) {
  if (!columns.some(({ isOptional }) => isOptional)) {
    return { shown: () => columns, fields: () => '' };
  }
  /** @param {Column<any>} column */
  const keyOf = ({ title }) => `columns.${listName}.${title}`;
  /** @param {Column<any>} column */
  const isShown = (column) => (preference(keyOf(column)) ?? String(!column.isOptional)) === 'true';
  const shown = () => columns.filter(isShown);

  const choices = columns.slice(1).map((column) => {
    const onchange = () => {
      setPreference(keyOf(column), String(!isShown(column)));
      onChange();
    };
    return element('label', {}, element('input', { type: 'checkbox', checked: isShown(column), onchange }), column.title);
  });
  const summary = element('summary', {}, 'Columns');
  /** @type {HTMLDetailsElement} */
  const node = element('details', { class: 'menu' }, summary, element('div', { tabindex: -1 }, choices));
  node.addEventListener('keydown', ({ key }) => {
    if (key === 'Escape') {
      node.open = false;
      summary.focus();
    }
  });
  node.addEventListener('focusout', ({ relatedTarget }) => {
    node.open &&= relatedTarget instanceof Node && node.contains(relatedTarget);
  });

  const fields = () => {
    const wanted = ['name', 'vhost', ...shown().flatMap(({ field, needs = [] }) => [field, ...needs])];
    return [...new Set(wanted)].filter(Boolean).join();
  };
  return { node, shown, fields };
}

// Old and new values, as the previews of policies and imports show them.

/** @import { Difference } from '../types.js' */
import { element } from '../elements.js';

/** @param {unknown} value */
const written = (value) => (value === null || value === undefined ? 'not set' : JSON.stringify(value));

/**
 * @param {Difference[]} differences
 * @returns {HTMLElement}
 */
export const differenceList = (differences) => element('ul', { class: 'differences' }, differences.map(({ field, from, to }) =>
  element('li', {}, `${field}: `, element('del', {}, written(from)), ' → ', element('ins', {}, written(to)))));

// The virtual hosts that the user sees, and the one that the header narrows the lists to.

/** @import { Field } from './types.js' */
import { get } from './api.js';
import { preference, setPreference } from './session.js';

/** @type {string[]} */
let names = [];
/** Empty for all. It is read only once, so that a choice in another tab does not change this one. */
let chosen = preference('vhost') ?? '';

export const vhostNames = () => names;

/** Returns the chosen virtual host, or an empty string for all. */
export const chosenVhost = () => (names.includes(chosen) ? chosen : '');

/** @param {string} name */
export function chooseVhost(name) {
  chosen = name;
  setPreference('vhost', name);
}

export async function readVhosts() {
  /** @type {{name: string}[]} */
  const vhosts = await get('vhosts?columns=name');
  names = vhosts.map(({ name }) => name);
  document.dispatchEvent(new Event('vhosts-read'));
}

/**
 * Returns the rows of the chosen virtual host. Rows that belong to none are kept.
 * @template {{vhost?: string}} Row
 * @param {Row[]} rows
 */
export function inChosenVhost(rows) {
  const only = chosenVhost();
  return rows.filter(({ vhost = only }) => only === '' || vhost === only);
}

/**
 * The field of a form that asks for a virtual host.
 * @returns {Field}
 */
export const vhostField = () => ['vhost', 'Virtual host', { choices: names, value: chosenVhost() || names[0] }];

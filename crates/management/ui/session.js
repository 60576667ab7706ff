// The logged-in user, and the preferences that this browser keeps.

/** @type {{name: string, tags: string[]}} */
const user = { name: '', tags: [] };

/**
 * @param {string} name
 * @param {string[]} tags
 */
export function setUser(name, tags) {
  Object.assign(user, { name, tags });
}

/** @returns {Readonly<typeof user>} */
export const currentUser = () => user;

/**
 * Returns whether the user has the rights of a tag. The UI uses this only to leave out what the
 * broker would refuse.
 * @param {'administrator' | 'monitoring' | 'policymaker'} tag
 */
export const may = (tag) => user.tags.includes(tag) || user.tags.includes('administrator');

/**
 * The preferences that were set since the page was loaded. They apply even if the browser refuses to
 * store them.
 * @type {Map<string, string>}
 */
const recent = new Map();

/**
 * @param {string} name
 * @returns {string | undefined}
 */
export function preference(name) {
  try {
    return recent.get(name) ?? localStorage.getItem(`sluicemq.${name}`) ?? undefined;
  } catch {
    return undefined;
  }
}

/**
 * @param {string} name
 * @param {string} value
 */
export function setPreference(name, value) {
  recent.set(name, value);
  try {
    localStorage.setItem(`sluicemq.${name}`, value);
  } catch {
    // The storage is full or disabled.
  }
}

/**
 * Returns a preference if it is one of the choices, and otherwise the default.
 * @param {string} name
 * @param {Map<string, unknown>} choices
 * @param {string} fallback
 */
export function chosen(name, choices, fallback) {
  const value = preference(name);
  return value !== undefined && choices.has(value) ? value : fallback;
}

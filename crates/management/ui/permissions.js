// What the user's permissions allow. The broker decides that, because it alone knows the permissions that
// come from a token or a directory. The UI uses it only to leave out what would be refused.

/** @import { Access } from './types.js' */
import { get } from './api.js';

/** @type {Access[]} */
let anywhere = [];

/**
 * Returns what the user may do with one queue or exchange, which need not exist.
 * @param {{vhost: string, queue: string} | {vhost: string, exchange: string} | undefined} object
 * @returns {Promise<Access[]>}
 */
const readAccess = async (object) => (await get(`whoami?${new URLSearchParams({ permissions: 'true', ...object })}`)).permissions;

export async function readAccessAnywhere() {
  anywhere = await readAccess(undefined);
}

/**
 * Returns whether the user may have a permission on any name, in any virtual host.
 * @param {Access} access
 */
export const mayAnywhere = (access) => anywhere.includes(access);

/**
 * Returns a function that reads what the user may do with an object, and then keeps the answer.
 * @param {NonNullable<Parameters<typeof readAccess>[0]>} object
 * @returns {() => Promise<Access[]>}
 */
export function accessReader(object) {
  /** @type {Access[] | undefined} */
  let known;
  return async () => (known ??= await readAccess(object));
}

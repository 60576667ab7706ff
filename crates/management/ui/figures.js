// How numbers, times, values and names are written.

const NUMBER = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const SMALL_NUMBER = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });
const NONE = '–';

const isKnown = (number) => Number.isFinite(number?.valueOf());

/** An `ExactInteger` is formatted from its digits. */
export const count = (number) => (isKnown(number) ? NUMBER.format(String(number)) : NONE);

export function rate(perSecond) {
  if (!Number.isFinite(perSecond)) {
    return NONE;
  }
  return `${(perSecond < 10 ? SMALL_NUMBER : NUMBER).format(perSecond)}/s`;
}

export function bytes(number) {
  if (!isKnown(number)) {
    return NONE;
  }
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = Math.min(Math.floor(Math.log2(Math.max(number, 1)) / 10), units.length - 1);
  return `${SMALL_NUMBER.format(number / 1024 ** power)} ${units[power]}`;
}

export const byteRate = (perSecond) => (Number.isFinite(perSecond) ? `${bytes(perSecond)}/s` : NONE);

export function duration(ms) {
  if (!isKnown(ms)) {
    return NONE;
  }
  const seconds = Math.floor(ms / 1000);
  const [days, hours, minutes] = [seconds / 86400, (seconds / 3600) % 24, (seconds / 60) % 60].map(Math.floor);
  if (days > 0) {
    return `${days} d ${hours} h`;
  }
  return hours > 0 ? `${hours} h ${minutes} min` : minutes > 0 ? `${minutes} min` : `${seconds} s`;
}

/** Of milliseconds since 1970 or of ISO 8601. */
export const time = (moment) => new Date(moment).toLocaleString();

/** A field of the API as a title: `auto_delete` is `Auto delete`. */
export const titleOf = (field) => field[0].toUpperCase() + field.slice(1).replaceAll(/[_-]/g, ' ');

/**
 * A name in which nothing is invisible: spaces at its ends or in a row are marked, and other blank
 * characters are escaped.
 * @param {string} name
 */
export const visible = (name) => name
  .replace(/[^\S ]|[\p{Cc}\u200b\u2060]/gu, (blank) => (blank === '\n' ? '\\n' : `\\u{${blank.charCodeAt(0).toString(16)}}`))
  .replace(/^ +| {2,}| $/g, (spaces) => '\u2423'.repeat(spaces.length));

/**
 * A text with names in it: withNames`Delete "${queue}"?`.
 * @param {TemplateStringsArray} words
 * @param {unknown[]} names
 */
export const withNames = (words, ...names) => String.raw({ raw: words }, ...names.map((name) => visible(String(name))));

/** Any value of the API as text. */
export function text(value) {
  if (typeof value === 'boolean') {
    return value ? 'yes' : 'no';
  }
  if (typeof value === 'string') {
    return visible(value) || NONE;
  }
  const written = typeof value === 'object' ? JSON.stringify(value) : String(value ?? '');
  return ['', 'null', '{}', '[]'].includes(written) ? NONE : written;
}

/**
 * Returns the free space below which the disk alarm is raised: the limit and the reserve for acks.
 * @param {number | undefined} limit
 * @param {number | undefined} reserve
 */
export const diskThreshold = (limit, reserve) => (limit === undefined || reserve === undefined ? undefined : limit + reserve);

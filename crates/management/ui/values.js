// Values as users type them and as the API sends them: exact integers, sizes and durations.

/** An integer that a JavaScript number would round. It calculates like a number, and is written with its own digits. */
export class ExactInteger extends Number {
  /** @param {string} digits */
  constructor(digits) {
    super(digits);
    this.digits = digits;
  }

  toString() {
    return this.digits;
  }

  toJSON() {
    return /** @type {JSON & {rawJSON(text: string): unknown}} */ (JSON).rawJSON(this.digits);
  }
}

/** @type {(key: string, value: unknown, context?: {source?: string}) => unknown} */
const keepDigits = (_, value, { source = '' } = {}) =>
  (/^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? new ExactInteger(source) : value);

/**
 * Parses JSON without rounding its integers. A reviver is slow, so only a text with long numbers gets one.
 * @param {string} text
 */
export const parseJson = (text) => JSON.parse(text, /\d{16}/.test(text) ? keepDigits : undefined);

/** @typedef {'bytes' | 'milliseconds'} Unit */

/**
 * The units of the configuration and the policy files, largest first.
 * @type {Record<Unit, Map<string, number>>}
 */
const SCALES = {
  bytes: new Map([['TiB', 2 ** 40], ['TB', 1e12], ['GiB', 2 ** 30], ['GB', 1e9], ['MiB', 2 ** 20], ['MB', 1e6],
    ['KiB', 1024], ['kB', 1000], ['KB', 1000], ['B', 1]]),
  milliseconds: new Map([['d', 86_400_000], ['h', 3_600_000], ['m', 60_000], ['s', 1000], ['ms', 1]]),
};

/** What a field with this unit takes. */
export const EXAMPLES = { bytes: 'a size such as 500kB or 100MiB', milliseconds: 'a duration such as 500ms, 30s or 1h30m' };

/** @param {string} text */
function size(text) {
  const [, whole, fraction = '', unit] = /^(\d+)(?:\.(\d{1,9}))? *(\w+)$/.exec(text) ?? [];
  const scale = SCALES.bytes.get(unit);
  return scale && !(fraction && scale === 1) ? (BigInt(whole + fraction) * BigInt(scale)) / 10n ** BigInt(fraction.length) : undefined;
}

/** @param {string} text */
function span(text) {
  const parts = /^(?:(\d+)[dD])?(?:(\d+)h)?(?:(\d+)m)?(?:(\d+)s)?(?:(\d+)ms)?$/.exec(text);
  return text && parts ? [...SCALES.milliseconds.values()].reduce((sum, scale, at) => sum + BigInt(parts[at + 1] ?? 0) * BigInt(scale), 0n) : undefined;
}

/**
 * Returns the integer that a text stands for, or `undefined` if it is none or does not fit into 64 bits.
 * @param {string} typed
 * @param {Unit} [unit] With one, the text may be a size or a duration.
 * @returns {number | ExactInteger | undefined}
 */
export function parseAmount(typed, unit) {
  const text = typed.trim();
  const amount = /^-?\d+$/.test(text) ? BigInt(text) : unit && (unit === 'bytes' ? size : span)(text);
  return amount === undefined || BigInt.asIntN(64, amount) !== amount ? undefined : parseJson(String(amount));
}

/**
 * Writes an amount in the largest unit that keeps it exact, as `parseAmount` reads it.
 * @param {number | ExactInteger} amount
 * @param {Unit} [unit]
 */
export function writeAmount(amount, unit) {
  const exact = unit && typeof amount === 'number' && amount > 0 && [...SCALES[unit]].find(([, scale]) => amount % scale === 0);
  return exact ? `${Number(amount) / exact[1]}${exact[0]}` : String(amount);
}

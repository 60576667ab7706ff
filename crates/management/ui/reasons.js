// The API's reasons as sentences. Many are codes or Erlang terms, because RabbitMQ's clients match on them.

import { withNames } from './figures.js';

/**
 * What a request was about.
 * @typedef {object} Subject
 * @property {string[]} names The decoded segments of its path.
 * @property {{queue?: string, exchange?: string}} [to] The destination of a move.
 */

/**
 * The sentence for each code. Some codes come in a list, with the values that they are about.
 * @type {Record<string, (subject: Subject, ...values: unknown[]) => string>}
 */
const CODES = {
  'Not Found': () => 'Not found. It may have been deleted, or you have no permissions in its virtual host.',
  'Access refused.': () => 'Access refused. Your permissions in this virtual host do not allow it.',
  'Not management user': () => 'This user has no tag, so it can only use AMQP. An administrator can give it one.',
  'Not monitor user': () => 'This needs the tag monitoring.',
  'Not administrator user': () => 'This needs the tag administrator.',
  'User not authorised to access object': () => 'This needs the tag policymaker.',
  vhost_not_found: ({ names }) => withNames`The virtual host "${names[names[0] === 'parameters' ? 2 : 1]}" does not exist.`,
  vhost_or_user_not_found: ({ names }) => withNames`The user "${names[2]}" or the virtual host "${names[1]}" does not exist.`,
  queue_not_found: ({ names, to }) => withNames`The queue "${to?.queue ?? names[2]}" does not exist.`,
  exchange_not_found: ({ names, to }) => withNames`The exchange "${to?.exchange ?? names[2]}" does not exist.`,
  no_such_user: (_, name) => withNames`The user "${name}" does not exist.`,
  no_such_exchange: (_, name) => withNames`The exchange "${name}" does not exist.`,
  not_string: (_, name) => `${name} must be a string. Put its value in double quotes.`,
  not_int: (_, name) => `${name} must be a whole number of 0 or more, without quotes.`,
  not_integer: (_, name) => `${name} must be a whole number.`,
  not_octet: (_, name) => `${name} must be a whole number from 0 to 255.`,
  too_long: (_, name) => `${name} may have at most 255 bytes.`,
  not_base64: (_, text) => `"${String(text).slice(0, 40)}" is not valid base64.`,
  not_a_header: () => 'Header: expected a name and a value, such as tenant=shop.',
  null_not_allowed: () => 'Headers and arguments cannot contain null. Leave the key out instead.',
  failed_to_parse_json: () => 'The file is not a JSON object.',
};

/** @param {string} terms Such as `[{<<"a">>,1},{<<"b">>,2}]`. */
const keysOf = (terms) => [...terms.matchAll(/\{<<"(.*?)">>,/g)].map(([, key]) => key).join(', ');

/**
 * @param {unknown} reason
 * @param {Subject} subject
 */
export function explain(reason, subject) {
  const [code, ...values] = [reason].flat();
  if (typeof code === 'string' && Object.hasOwn(CODES, code)) {
    return CODES[code](subject, ...values);
  }
  if (typeof reason !== 'string') {
    return `The broker refused the request: ${JSON.stringify(reason)}`;
  }
  return reason
    .replace(/^Validation failed\s+/, '')
    .replace(/Unrecognised terms (\[.*\]) in .*|(\[.*\]) are not recognised .*/g,
      (_, terms, ofPolicy) => `These keys are not known here: ${keysOf(terms ?? ofPolicy)}. Correct or remove them.`)
    .replace(/<<(".*?")>>/g, '$1')
    .replace('`sluicectl queue set-arguments`', '“Change arguments” on the tab Settings')
    .trim();
}

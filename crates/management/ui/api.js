// The broker's HTTP API: who is logged in, how names become paths, and refusals as errors.
// Knows nothing of pages.

import { explain } from './reasons.js';
import { parseJson } from './values.js';

const STORED_LOGIN = 'sluicemq.login';
/** The API's word for a wrong login; what a user may not do is `not_authorised`. */
const LOGIN_REFUSED = 'not_authorized';

/** What the API does not do, and its reason. */
export class Refusal extends Error {
  constructor(status, answer) {
    super(answer?.reason ?? `The request failed with HTTP status ${status}`);
    this.status = status;
    this.kind = answer?.error;
    /** What the change would do, if it was refused because it needs consent. */
    this.preview = status === 412 && answer?.consent ? answer : undefined;
  }

  get isOfLogin() {
    return this.kind === LOGIN_REFUSED;
  }
}

/** A refusal of what was typed, before the broker is asked. */
export const invalid = (reason) => new Refusal(0, { reason });

export const isLoggedIn = () => sessionStorage.getItem(STORED_LOGIN) !== null;

export const forgetLogin = () => sessionStorage.removeItem(STORED_LOGIN);

/** Keeps the login for this tab if the API takes it; answers who that is. */
export async function logIn(user, password) {
  const octets = new TextEncoder().encode(`${user}:${password}`);
  sessionStorage.setItem(STORED_LOGIN, `Basic ${btoa(String.fromCharCode(...octets))}`);
  try {
    return await get('whoami');
  } catch (refusal) {
    forgetLogin();
    throw refusal;
  }
}

/** Keeps an OAuth 2 access token as the login of this tab. */
export const useToken = (token) => sessionStorage.setItem(STORED_LOGIN, `Bearer ${token}`);

let renewLogin = async () => {};

/** Sets what is awaited before each request that carries the login. */
export function setLoginRenewal(renew) {
  renewLogin = renew;
}

/** A path with names in it: path`queues/${vhost}/${queue}`. */
export function path(words, ...names) {
  return words.reduce((begun, word, index) => begun + segment(names[index - 1]) + word);
}

function segment(name) {
  if (name === '.' || name === '..') {
    // Browsers take these for steps between folders, however they are written.
    throw new Refusal(0, { reason: `Browsers cannot use the name "${name}" in a URL; use sluicectl instead` });
  }
  // The default exchange has no name, but a path needs one.
  return name === '' ? 'amq.default' : encodeURIComponent(name);
}

export const get = (path) => ask('GET', path);
export const put = (path, body = {}) => ask('PUT', path, body);
export const post = (path, body = {}) => ask('POST', path, body);
export const remove = (path, headers, body) => ask('DELETE', path, body, headers);

let changes = 0;

/** How many requests of this tab may have changed something. */
export const changeCount = () => changes;

async function ask(method, path, body, headers) {
  try {
    return parsed(await askForText(method, path, body && JSON.stringify(body), headers));
  } finally {
    changes += method === 'GET' || body?.dry_run ? 0 : 1;
  }
}

/**
 * Like put, but returns the broker's warning about a side effect, if it has one.
 * @type {(path: string, body: object) => Promise<string | null>}
 */
export const putForWarning = (path, body) => beginWithLogin('PUT', path, JSON.stringify(body))
  .then((answer) => answer.headers.get('x-sluicemq-warning'))
  .finally(() => { changes += 1; });

/** Sends and returns the text as it is. */
export const askForText = async (method, path, body, otherHeaders) => textOf(await beginWithLogin(method, path, body, otherHeaders));

async function beginWithLogin(method, path, body, otherHeaders) {
  await renewLogin();
  return begin(path, { method, body, headers: { ...otherHeaders, authorization: sessionStorage.getItem(STORED_LOGIN) ?? '' } });
}

/** Calls a route that needs no login: with POST if there is a body, and otherwise with GET. */
export const askWithoutLogin = async (path, body) =>
  parsed(await send(body ? 'POST' : 'GET', path, body && JSON.stringify(body), {}));

/** Returns the body of a POST request as a blob, which the browser may keep on disk. */
export async function askForBlob(path, signal, onProgress) {
  await renewLogin();
  const answer = await begin(path, { method: 'POST', headers: { authorization: sessionStorage.getItem(STORED_LOGIN) ?? '' }, signal });
  const total = Number(answer.headers.get('content-length'));
  let received = 0;
  const counter = new TransformStream({
    transform(chunk, output) {
      onProgress((received += chunk.length), total);
      output.enqueue(chunk);
    },
  });
  return new Response(answer.body.pipeThrough(counter)).blob().catch(() => {
    throw new Refusal(0, { reason: 'The download is incomplete: the connection was lost, or the browser has no space for it' });
  });
}

const send = async (method, path, body, headers) => textOf(await begin(path, { method, headers, body }));

async function begin(path, request) {
  const answer = await fetch(`api/${path}`, { ...request, credentials: 'omit' }).catch(() => {
    throw new Refusal(0, { reason: 'The broker cannot be reached' });
  });
  if (!answer.ok) {
    const refusal = parsed(await textOf(answer)) ?? {};
    const subject = { names: path.split('?')[0].split('/').map(decodeURIComponent), to: parsed(request.body)?.to };
    throw new Refusal(answer.status, { ...refusal, reason: refusal.reason && explain(refusal.reason, subject) });
  }
  return answer;
}

const textOf = (answer) => answer.text().catch(() => {
  throw new Refusal(0, { reason: 'The connection to the broker was lost during its response' });
});

function parsed(text) {
  try {
    return parseJson(text);
  } catch {
    // Many answers are empty, and a proxy's are its own.
    return undefined;
  }
}

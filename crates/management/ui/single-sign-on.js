// Login at an OAuth 2 provider: the authorization code flow with PKCE, renewal and logout.
//
// The page only navigates to the provider. The broker redeems codes and refresh tokens, so the
// content security policy allows no other origin, and a client secret never reaches the browser.

import { Refusal, askWithoutLogin, useToken } from './api.js';

/** A login that waits for the provider to send the browser back. */
const PENDING = 'sluicemq.oauth2.pending';
const SESSION = 'sluicemq.oauth2.session';
/** A token is renewed when this part of its lifetime has passed. */
const RENEWAL_FRACTION = 0.75;
/** The wait after a renewal for which the broker or the provider could not be reached. */
const RENEWAL_RETRY_MS = 5000;
/** A longer ID token would not fit into the address of the provider's logout page. */
const ID_TOKEN_LENGTH_MAX = 7000;

/**
 * @typedef {{id: string, state: string, verifier: string, address: string}} Pending
 * @typedef {{id: string, idToken?: string, refreshToken?: string, renewAt?: number}} Session
 * @typedef {{access_token: string, id_token?: string, refresh_token?: string, expires_in?: number}} Tokens
 */

/** The one address that is registered at the provider, however the UI was opened. */
const redirectUri = () => new URL('index.html', location.href).href;

/** @type {(key: string) => unknown} */
const stored = (key) => JSON.parse(sessionStorage.getItem(key) ?? 'null');
/** @type {(key: string, value: Pending | Session) => void} */
const store = (key, value) => sessionStorage.setItem(key, JSON.stringify(value));
const currentSession = () => /** @type {Session | null} */ (stored(SESSION));

export const forgetSession = () => sessionStorage.removeItem(SESSION);
export const hasSession = () => currentSession() !== null;

/**
 * Leaves for the provider's login page.
 * @param {string} id The resource server.
 */
export async function beginLogin(id) {
  const { url, state, verifier } = await askWithoutLogin('login/oauth2/authorize', { id, redirect_uri: redirectUri() });
  store(PENDING, { id, state, verifier, address: location.href });
  location.assign(url);
}

/** Returns whether the provider has just sent the browser back. */
export function isReturning() {
  const query = new URLSearchParams(location.search);
  return query.has('state') && (query.has('code') || query.has('error'));
}

/** Redeems the code in the address, and goes back to the page at which the login began. */
export async function finishLogin() {
  const query = new URLSearchParams(location.search);
  const pending = /** @type {Pending | null} */ (stored(PENDING));
  sessionStorage.removeItem(PENDING);
  // The code must not stay in the history.
  history.replaceState(null, '', pending?.address ?? location.pathname);
  if (pending === null || pending.state !== query.get('state')) {
    throw new Refusal(0, { reason: 'This login was not started in this tab. Log in again.' });
  }
  if (query.has('error')) {
    throw new Refusal(0, { reason: `The provider refused the login: ${query.get('error_description') ?? query.get('error')}` });
  }
  const { id, verifier } = pending;
  const request = { id, verifier, code: query.get('code'), issuer: query.get('iss'), redirect_uri: redirectUri() };
  keep({ id }, await askWithoutLogin('login/oauth2/token', request));
}

/**
 * @param {Session} session
 * @param {Tokens} tokens
 */
function keep(session, tokens) {
  useToken(tokens.access_token);
  store(SESSION, {
    id: session.id,
    idToken: tokens.id_token ?? session.idToken,
    refreshToken: tokens.refresh_token ?? session.refreshToken,
    renewAt: tokens.expires_in ? Date.now() + tokens.expires_in * 1000 * RENEWAL_FRACTION : undefined,
  });
}

/**
 * The renewal in progress. Requests share it, because a refresh token may be valid only once.
 * @type {Promise<void> | undefined}
 */
let renewal;

/** Replaces a token that is about to expire. If that fails, the old one is used until it is refused. */
export async function renewIfDue() {
  const session = currentSession();
  if (session?.refreshToken && Date.now() >= (session.renewAt ?? Infinity)) {
    renewal ??= renew(session).finally(() => {
      renewal = undefined;
    });
    await renewal;
  }
}

/** @param {Session} session */
async function renew(session) {
  try {
    const tokens = await askWithoutLogin('login/oauth2/refresh', { id: session.id, refresh_token: session.refreshToken });
    // The user may have logged out meanwhile.
    if (hasSession()) {
      keep(session, tokens);
    }
  } catch (error) {
    if (!(error instanceof Refusal)) {
      throw error;
    }
    if (hasSession()) {
      store(SESSION, { ...session, renewAt: error.status === 400 ? undefined : Date.now() + RENEWAL_RETRY_MS });
    }
  }
}

/**
 * Forgets the tokens.
 * @returns {Promise<string | undefined>} The address that also ends the session at the provider.
 */
export async function endSession() {
  const session = currentSession();
  forgetSession();
  if (session === null) {
    return undefined;
  }
  const hint = (session.idToken ?? '').length <= ID_TOKEN_LENGTH_MAX ? session.idToken : undefined;
  const request = { id: session.id, id_token: hint, redirect_uri: redirectUri() };
  const answer = await askWithoutLogin('login/oauth2/logout', request).catch(() => undefined);
  return answer?.url ?? undefined;
}

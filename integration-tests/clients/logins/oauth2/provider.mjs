// A real OpenID provider, npm's oidc-provider, over HTTPS on a free loopback port.

import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer, request } from 'node:https';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { json, text } from 'node:stream/consumers';
import { pathToFileURL } from 'node:url';
import { createCertificates } from '../../../pages/certificates.mjs';

// The package is installed below .tools, where a plain import does not look.
const tools = createRequire(new URL('../../../.tools/oauth2/', import.meta.url));
const { Provider } = await import(pathToFileURL(tools.resolve('oidc-provider')).href);

export const AUDIENCE = 'sluicemq';
export const UI_CLIENT = { id: 'management-ui', secret: 'a secret/with+signs' };
export const UI_SCOPES = 'openid sluicemq.tag:administrator sluicemq.read:*/*';
export const APP_SCOPES = 'sluicemq.configure:%2F/orders* sluicemq.read:%2F/orders* sluicemq.write:%2F/amq.default';
const APP_CLIENT = { id: 'orders-app', secret: 'another-secret' };
const RESOURCE = 'urn:sluicemq';

/** @typedef {Awaited<ReturnType<typeof startProvider>>} TestProvider */
/** @typedef {import('node:http').IncomingMessage} Incoming */
/** @typedef {import('node:http').ServerResponse} Outgoing */

function newSigningKey() {
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  return { ...privateKey.export({ format: 'jwk' }), kid: randomUUID(), use: 'sig', alg: 'RS256' };
}

/** The provider's own pages load fonts from the internet, so it gets these instead. */
const LOGIN_PAGE = '<!doctype html><title>Provider</title><form method="post"><label>Account <input name="account"></label>'
  + '<button>Continue</button><button name="deny" value="yes">Deny</button></form>';
/** @type {(form: string) => string} */
const logoutPage = (form) => `<!doctype html><title>Provider</title>${form}<button form="op.logoutForm" name="logout" value="yes">Sign out</button>`;

/**
 * @param {ReturnType<typeof newSigningKey>} key
 * @param {string} uiAddress
 * @param {{seconds: number}} tokens
 */
function configuration(key, uiAddress, tokens) {
  const hour = 3600;
  return {
    jwks: { keys: [key] },
    cookies: { keys: ['for-tests'] },
    clients: [
      { client_id: APP_CLIENT.id, client_secret: APP_CLIENT.secret, grant_types: ['client_credentials'], response_types: [] },
      {
        client_id: UI_CLIENT.id,
        client_secret: UI_CLIENT.secret,
        token_endpoint_auth_method: 'client_secret_post',
        grant_types: ['authorization_code', 'refresh_token'],
        redirect_uris: [uiAddress],
        post_logout_redirect_uris: [uiAddress],
      },
    ],
    pkce: { required: () => true },
    issueRefreshToken: () => true,
    rotateRefreshToken: true,
    findAccount: (/** @type {unknown} */ _, /** @type {string} */ id) => ({ accountId: id, claims: () => ({ sub: id }) }),
    ttl: {
      AccessToken: () => tokens.seconds, ClientCredentials: hour, Grant: hour, IdToken: hour, Interaction: hour, RefreshToken: hour, Session: hour,
    },
    renderError: (/** @type {{body: unknown}} */ context, /** @type {unknown} */ error) => { context.body = error; },
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      rpInitiatedLogout: {
        logoutSource: (/** @type {{body: unknown}} */ context, /** @type {string} */ form) => { context.body = logoutPage(form); },
        postLogoutSuccessSource: (/** @type {{body: unknown}} */ context) => { context.body = 'Signed out'; },
      },
      resourceIndicators: {
        defaultResource: () => RESOURCE,
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ audience: AUDIENCE, scope: `${UI_SCOPES} ${APP_SCOPES}`, accessTokenFormat: 'jwt' }),
      },
    },
  };
}

/**
 * Serves the login page. Any account may log in, and consents to what the client asks for.
 * @param {any} provider
 * @param {Incoming} incoming
 * @param {Outgoing} outgoing
 */
async function interact(provider, incoming, outgoing) {
  if (incoming.method === 'GET') {
    outgoing.writeHead(200, { 'content-type': 'text/html' }).end(LOGIN_PAGE);
    return;
  }
  const form = new URLSearchParams(await text(incoming));
  if (form.has('deny')) {
    await provider.interactionFinished(incoming, outgoing, { error: 'access_denied', error_description: '<b>not today</b>' });
    return;
  }
  const accountId = form.get('account');
  const grant = new provider.Grant({ accountId, clientId: UI_CLIENT.id });
  grant.addOIDCScope('openid');
  grant.addResourceScope(RESOURCE, UI_SCOPES);
  await provider.interactionFinished(incoming, outgoing, { login: { accountId }, consent: { grantId: await grant.save() } });
}

/** @param {string} directory Receives the CA certificate, `ca.pem`. */
export async function startProvider(directory) {
  const { ca, cert, key } = createCertificates(directory);
  const server = createServer({ cert, key });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const issuer = `https://127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (server.address()).port}`;

  /** The lifetime of the web UI's next access tokens. */
  const tokens = { seconds: 3600 };
  /** How many key sets were served, and how many refresh tokens were redeemed. */
  const counts = { keySets: 0, refreshes: 0 };
  let signingKey = newSigningKey();
  let uiAddress = 'http://127.0.0.1/';
  /** @type {any} */
  let provider;
  function configure() {
    provider = new Provider(issuer, configuration(signingKey, uiAddress, tokens));
    provider.on('refresh_token.consumed', () => { counts.refreshes += 1; });
  }
  configure();
  server.on('request', (/** @type {Incoming} */ incoming, /** @type {Outgoing} */ outgoing) => {
    counts.keySets += incoming.url === '/jwks' ? 1 : 0;
    if (incoming.url?.startsWith('/interaction/')) {
      interact(provider, incoming, outgoing).catch((error) => outgoing.writeHead(500).end(String(error)));
    } else {
      provider.callback()(incoming, outgoing);
    }
  });

  return {
    issuer,
    caFile: join(directory, 'ca.pem'),
    tokens,
    counts,

    /** @param {string} address The redirect URI of the web UI, which is known once the broker runs. */
    registerUi(address) {
      uiAddress = address;
      configure();
    },

    /** Replaces the signing key, and withdraws the old one. */
    rotateKey() {
      signingKey = newSigningKey();
      configure();
    },

    /** @returns {Promise<string>} An access token of the client credentials flow. */
    async applicationToken() {
      const headers = { 'content-type': 'application/x-www-form-urlencoded' };
      const sent = request(`${issuer}/token`, { method: 'POST', ca, headers, agent: false, auth: `${APP_CLIENT.id}:${APP_CLIENT.secret}` });
      sent.end(new URLSearchParams({ grant_type: 'client_credentials', scope: APP_SCOPES }).toString());
      const [response] = await once(sent, 'response');
      const answer = /** @type {{access_token?: string}} */ (await json(response));
      if (!answer.access_token) {
        throw new Error(`the provider issued no token: ${JSON.stringify(answer)}`);
      }
      return answer.access_token;
    },

    /**
     * Drops every connection while `work` runs. It keeps the port, so that no other test gets it.
     * @param {() => Promise<void>} work
     */
    async whileDown(work) {
      const drop = (/** @type {{destroy: () => unknown}} */ socket) => socket.destroy();
      server.on('connection', drop).closeAllConnections();
      await work();
      server.off('connection', drop);
    },
  };
}

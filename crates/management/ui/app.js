// The frame round all pages: log in and out, choose the page that the address names, keep it fresh.

import { Refusal, askWithoutLogin, forgetLogin, get, isLoggedIn, logIn, setLoginRenewal } from './api.js';
import { refreshHeader } from './components/header.js';
import { pageHeader } from './components/layout.js';
import { refreshInterval, refreshToolbar, setUpToolbar } from './components/toolbar.js';
import { element } from './elements.js';
import { refused } from './parts.js';
import { readAccessAnywhere } from './permissions.js';
import { pageAt } from './routes.js';
import { setUser } from './session.js';
import { beginLogin, endSession, finishLogin, forgetSession, hasSession, isReturning, renewIfDue } from './single-sign-on.js';
import { readVhosts } from './vhosts.js';

const login = document.getElementById('login');
const loginForm = login.querySelector('form');
const loginAlert = login.querySelector('[role=alert]');
const providers = document.getElementById('providers');
const pages = document.getElementById('pages');
const main = pages.querySelector('main');

const NO_LONGER_VALID = 'Your login is no longer valid. Log in again.';
const TOKEN_REFUSED = "The broker refused the provider's access token. The broker's log has the reason.";

/** The parts of the page that is seen. */
let parts = [];
let watch = 0;

/** Reads the page again and again; a later call takes over from this one. */
async function keepFresh() {
  const own = (watch += 1);
  // The next page needs them, and the user may just have changed them.
  readAccessAnywhere().catch(refused);
  while (own === watch) {
    if (!document.hidden) {
      await Promise.all([refreshHeader(), refreshToolbar(), ...parts.map((part) => part.refresh?.()?.catch(reportError))]);
    }
    if (refreshInterval() === 0) {
      return;
    }
    await new Promise((resolve) => setTimeout(resolve, refreshInterval()));
  }
}

function open() {
  const address = location.hash || '#/overview';
  const page = pageAt(address);
  const header = pageHeader(page);
  document.title = `${page.title} – SluiceMQ Management`;
  parts = page.parts;
  main.replaceChildren(header, ...parts.map((part) => part.node ?? part));
  for (const link of document.querySelectorAll('#sections a')) {
    link.setAttribute('aria-current', link.hash === `#/${page.section}` ? 'page' : 'false');
  }
  header.querySelector('h1').focus();
  keepFresh();
}

/** The ways to log in that the broker offers, once it has told them. */
let loginOptions;

async function askForLogin(reason = '') {
  watch += 1;
  forgetLogin();
  forgetSession();
  pages.hidden = true;
  main.replaceChildren();
  loginOptions ??= await askWithoutLogin('login/options').catch(() => undefined);
  const { password, oauth2 } = loginOptions ?? { password: true, oauth2: [] };
  providers.replaceChildren(...oauth2.map((server) => providerButton(server, oauth2.length)));
  loginForm.hidden = !password;
  login.hidden = false;
  loginAlert.textContent = reason;
  (providers.firstElementChild ?? loginForm.elements.user).focus();
}

function providerButton({ id, label }, count) {
  const onclick = () => beginLogin(id).catch((error) => askForLogin(error.message));
  return element('button', { type: 'button', class: 'primary', onclick }, `Log in with ${label ?? (count === 1 ? 'single sign-on' : id)}`);
}

/** Goes in with the user that is promised, or tells at the form why not. */
async function enter(identified, refusedAs = 'Wrong user name or password') {
  try {
    const { name, tags } = await identified;
    setUser(name, tags);
    setUpToolbar();
    await Promise.all([readVhosts(), readAccessAnywhere()]);
    login.hidden = true;
    pages.hidden = false;
    open();
  } catch (error) {
    if (!(error instanceof Refusal)) {
      throw error;
    }
    askForLogin(error.isOfLogin ? refusedAs : error.message);
  }
}

loginForm.addEventListener('submit', (event) => {
  event.preventDefault();
  const { user, password } = loginForm.elements;
  enter(logIn(user.value, password.value));
  password.value = '';
});
document.getElementById('logout').addEventListener('click', async () => {
  watch += 1;
  forgetLogin();
  // What the user has seen goes as well.
  pages.hidden = true;
  main.replaceChildren();
  const providerLogout = await endSession();
  if (providerLogout) {
    location.assign(providerLogout);
  } else {
    location.reload();
  }
});
document.addEventListener('login-refused', () => askForLogin(NO_LONGER_VALID));
document.addEventListener('changed', () => pages.hidden || keepFresh());
document.addEventListener('visibilitychange', () => document.hidden || pages.hidden || refreshInterval() === 0 || keepFresh());
addEventListener('hashchange', () => pages.hidden || open());

setLoginRenewal(renewIfDue);
if (isReturning()) {
  enter(finishLogin().then(() => get('whoami')), TOKEN_REFUSED);
} else if (isLoggedIn()) {
  enter(get('whoami'), hasSession() ? NO_LONGER_VALID : undefined);
} else {
  askForLogin();
}

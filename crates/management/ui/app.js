// The frame round all pages: log in and out, choose the page that the address names, keep it fresh.

import { Refusal, forgetLogin, get, isLoggedIn, logIn } from './api.js';
import { pageHeader } from './components/layout.js';
import { refreshInterval, refreshToolbar, setUpToolbar } from './components/toolbar.js';
import { pageAt } from './routes.js';
import { setUser } from './session.js';
import { readVhosts } from './table.js';

const login = document.getElementById('login');
const loginForm = login.querySelector('form');
const pages = document.getElementById('pages');
const main = pages.querySelector('main');

/** The parts of the page that is seen. */
let parts = [];
let watch = 0;

/** Reads the page again and again; a later call takes over from this one. */
async function keepFresh() {
  const own = (watch += 1);
  while (own === watch) {
    if (!document.hidden) {
      await Promise.all([refreshToolbar(), ...parts.map((part) => part.refresh?.()?.catch(reportError))]);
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

function askForLogin(reason = '') {
  watch += 1;
  forgetLogin();
  pages.hidden = true;
  main.replaceChildren();
  login.hidden = false;
  loginForm.querySelector('[role=alert]').textContent = reason;
  loginForm.elements.user.focus();
}

/** Goes in with the user that is promised, or tells at the form why not. */
async function enter(identified) {
  try {
    const { name, tags } = await identified;
    setUser(name, tags);
    setUpToolbar();
    await readVhosts();
    login.hidden = true;
    pages.hidden = false;
    open();
  } catch (error) {
    if (!(error instanceof Refusal)) {
      throw error;
    }
    askForLogin(error.isOfLogin ? 'Wrong user name or password' : error.message);
  }
}

loginForm.addEventListener('submit', (event) => {
  event.preventDefault();
  const { user, password } = loginForm.elements;
  enter(logIn(user.value, password.value));
  password.value = '';
});
document.getElementById('logout').addEventListener('click', () => {
  forgetLogin();
  // What the user has seen goes as well.
  location.reload();
});
document.addEventListener('login-refused', () => askForLogin('Your login is no longer valid. Log in again.'));
document.addEventListener('changed', () => pages.hidden || keepFresh());
document.addEventListener('visibilitychange', () => document.hidden || pages.hidden || refreshInterval() === 0 || keepFresh());
addEventListener('hashchange', () => pages.hidden || open());

if (isLoggedIn()) {
  enter(get('whoami'));
} else {
  askForLogin();
}

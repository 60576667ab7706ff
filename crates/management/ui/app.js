// The frame round all pages: log in and out, choose the page that the address names, keep it fresh.

import { Refusal, forgetLogin, get, isLoggedIn, logIn } from './api.js';
import { adminPage } from './admin.js';
import { channelsPage, connectionPage, connectionsPage } from './connections.js';
import { element } from './elements.js';
import { exchangePage, exchangesPage } from './exchanges.js';
import { overviewPage } from './overview.js';
import { queuePage, queuesPage } from './queues.js';
import { readVhosts } from './table.js';

/** Pages by the first name in the address: the list, and that of one object, whose names follow. */
const PAGES = new Map([
  ['overview', [overviewPage]],
  ['connections', [connectionsPage, connectionPage]],
  ['channels', [channelsPage]],
  ['exchanges', [exchangesPage, exchangePage]],
  ['queues', [queuesPage, queuePage]],
  ['admin', [adminPage, adminPage]],
]);
const REFRESH_MS = 5000;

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
      await Promise.all(parts.map((part) => part.refresh?.()));
    }
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
  }
}

/** A page is a title and its parts: elements, or those that are read anew. */
function pageAt(address) {
  try {
    const [kind, ...names] = address.slice(2).split('/').map(decodeURIComponent);
    const [listPage, objectPage] = PAGES.get(kind);
    return names.length > 0 ? objectPage(...names) : listPage();
  } catch (error) {
    return { title: error instanceof Refusal ? error.message : 'Page not found', parts: [] };
  }
}

function open() {
  const address = location.hash || '#/overview';
  const page = pageAt(address);
  const heading = element('h1', { tabindex: -1 }, page.title);
  document.title = `${page.title} – SluiceMQ Management`;
  parts = page.parts;
  main.replaceChildren(heading, ...parts.map((part) => part.node ?? part));
  for (const link of document.querySelectorAll('nav a')) {
    link.setAttribute('aria-current', address.startsWith(link.hash) ? 'page' : 'false');
  }
  heading.focus();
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
    document.getElementById('user').textContent = `${name} (${tags.join(', ')})`;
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
document.addEventListener('changed', keepFresh);
document.addEventListener('visibilitychange', () => document.hidden || pages.hidden || keepFresh());
addEventListener('hashchange', () => pages.hidden || open());

if (isLoggedIn()) {
  enter(get('whoami'));
} else {
  askForLogin();
}

// The controls at the top of every page: the number of problems, the refresh interval and the theme.

import { element, show } from '../elements.js';
import { moveOn, refused } from '../parts.js';
import { chosen, currentUser, may, setPreference } from '../session.js';
import { button, counted, select } from './layout.js';
import { readProblems } from './problems.js';

/** Captions by interval in seconds. */
const INTERVALS = new Map([
  ['1', 'Refresh every second'],
  ['5', 'Refresh every 5 s'],
  ['30', 'Refresh every 30 s'],
  ['300', 'Refresh every 5 min'],
  ['0', 'Do not refresh'],
]);
const THEMES = new Map([['system', 'System theme'], ['light', 'Light'], ['dark', 'Dark']]);

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** Returns the time between refreshes in milliseconds, or 0 if they are off. */
export const refreshInterval = () => Number(chosen('refresh', INTERVALS, '5')) * 1000;

function applyTheme() {
  document.documentElement.dataset.theme = chosen('theme', THEMES, 'system');
  document.dispatchEvent(new Event('theme-changed'));
}
applyTheme();
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', applyTheme);

// A narrow screen shows the preferences only on request.
byId('more').addEventListener('click', () => {
  byId('more').ariaExpanded = String(byId('more').ariaExpanded !== 'true');
});

/** Fills the toolbar for the user who has just logged in. */
export function setUpToolbar() {
  const { name, tags } = currentUser();
  Object.assign(byId('user'), { textContent: name, title: `${name} (${tags.join(', ')})` });
  byId('sections').querySelector('[href="#/nodes"]')?.toggleAttribute('hidden', !may('monitoring'));
  byId('health').replaceChildren();
  byId('toolbar').replaceChildren(
    button('↻', () => moveOn(), { 'aria-label': 'Refresh now', title: 'Refresh now' }),
    select('Refresh interval', INTERVALS, String(refreshInterval() / 1000), (seconds) => {
      setPreference('refresh', seconds);
      moveOn();
    }),
    select('Theme', THEMES, chosen('theme', THEMES, 'system'), (theme) => {
      setPreference('theme', theme);
      applyTheme();
    }));
}

let latest = 0;

/** Updates the number of problems. */
export async function refreshToolbar() {
  const turn = (latest += 1);
  const [caption, tone, title] = await readProblems().then(({ total, items, unreported_nodes: unreported }) => {
    if (total > 0) {
      return [counted(total, 'problem'), items[0]?.severity === 'critical' ? 'bad' : 'warning'];
    }
    return unreported.length > 0 ? [`${counted(unreported.length, 'node')} not reporting`, 'warning'] : ['No problems', 'good'];
  }, (error) => ['State unknown', 'warning', refused(error).textContent]);
  if (turn === latest) {
    show(byId('health'), element('a', { href: '#/problems', class: `badge ${tone}`, title }, caption));
  }
}

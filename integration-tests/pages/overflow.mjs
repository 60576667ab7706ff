// Checks that a page fits the width of a phone.

import assert from 'node:assert/strict';

/** @import { Operator } from './operator.mjs' */

export const PHONE = { width: 390, height: 844 };

/** Runs in the browser. Returns a description of everything that does not fit. */
function findMisfits() {
  const width = document.documentElement.clientWidth;
  const misfits = document.documentElement.scrollWidth > width ? ['the page scrolls sideways'] : [];
  for (const node of document.querySelectorAll('body :not(.plot *, .list caption, main > .list > h2)')) {
    const box = node.getBoundingClientRect();
    if (!node.checkVisibility() || box.height === 0) {
      continue;
    }
    const name = `<${node.localName} class="${node.className}"> ${node.textContent.slice(0, 40)}`;
    // The summary line of a message cuts its texts off on purpose.
    const isCutOff = node.matches('.messages summary > span > *');
    if (!isCutOff && (box.left < 0 || box.right > width + 0.5)) {
      misfits.push(`off the screen: ${name}`);
    } else if (node.matches('.table, dialog') && node.scrollWidth > node.clientWidth) {
      misfits.push(`scrolls sideways: ${name}`);
    } else if (node.matches('h1, p, th, td, .tree span, .messages summary > span') && node.textContent.length > 12 && box.width < 60) {
      misfits.push(`too narrow to read: ${name}`);
    }
  }
  return misfits.slice(0, 10);
}

/**
 * Waits until the charts have been redrawn, which takes a frame.
 * @param {Operator} ui
 */
export const nextFrame = ({ page }) =>
  page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));

/**
 * Checks the current page, with its open dialog, at the width of a phone.
 * @param {Operator} ui
 */
export async function assertFitsAPhone(ui) {
  const size = ui.page.viewportSize();
  await ui.page.setViewportSize(PHONE);
  await nextFrame(ui);
  assert.deepEqual(await ui.page.evaluate(findMisfits), [], `${ui.page.url()} at ${PHONE.width} px`);
  await ui.page.setViewportSize(size);
}

// Elements of a page, made and brought up to date. The one place that writes to the document, and
// it writes text only: names come from strangers. Knows nothing of the broker.

import { visible } from './figures.js';

/** An element; functions among the properties become handlers, what is `false` or missing is left out. */
export function element(name, properties = {}, ...children) {
  return filled(document.createElement(name), properties, children);
}

function filled(made, properties, children) {
  for (const [key, value] of Object.entries(properties)) {
    if (typeof value === 'function') {
      made[key] = value;
    } else if (isGiven(value)) {
      made.setAttribute(key, value === true ? '' : value);
    }
  }
  const given = children.flat().filter(isGiven);
  made.append(...(made.localName === 'textarea' ? given : given.map(inOrder)));
  return made;
}

const isGiven = (value) => value !== undefined && value !== null && value !== false;

/** Shows the characters that would reorder a text as escapes, so that one name cannot pass for another. */
const inOrder = (child) =>
  (typeof child === 'string' ? child.replace(/[\u202a-\u202e\u2066-\u2069]/g, (mark) => `\\u{${mark.charCodeAt(0).toString(16)}}`) : child);

/** A link to a page of ours: the text, then the parts of the address. */
export function link(text, ...route) {
  return element('a', { href: `#/${route.map(encodeURIComponent).join('/')}` }, visible(text));
}

/** Shows other children, and changes only what differs: focus, selection and scrolling stay. */
export function show(container, ...children) {
  const focused = container.contains(document.activeElement) && identity(document.activeElement);
  updateChildren(container, children.flat().filter(isGiven).map(inOrder));
  if (focused && identity(document.activeElement) !== focused) {
    // The row has moved: focus goes with it.
    const links = [...container.querySelectorAll('a, button, input')];
    links.find((link) => identity(link) === focused)?.focus({ preventScroll: true });
  }
}

const identity = (element) => element.getAttribute('href') ?? element.getAttribute('aria-label');

function updateChildren(shown, wanted) {
  wanted.forEach((child, index) => {
    const present = shown.childNodes[index];
    if (present) {
      update(present, child);
    } else {
      shown.append(child);
    }
  });
  while (shown.childNodes.length > wanted.length) {
    shown.lastChild.remove();
  }
}

function update(shown, wanted) {
  // A control of another object is a new one, so that a click that has begun cannot act on that object.
  if (shown.nodeName !== wanted.nodeName || (shown.matches?.('a, button, input') && identity(shown) !== identity(wanted))) {
    shown.replaceWith(wanted);
  } else if (shown.nodeType === Node.TEXT_NODE) {
    if (shown.data !== wanted.data) {
      shown.data = wanted.data;
    }
  } else if (shown.nodeName !== 'TR' || !shown.isEqualNode(wanted)) {
    // A row that says the same does the same: long tables are mostly such rows.
    updateAttributes(shown, wanted);
    shown.onclick = wanted.onclick;
    updateChildren(shown, [...wanted.childNodes]);
  }
}

function updateAttributes(shown, wanted) {
  for (const { name } of [...shown.attributes]) {
    // Whether details are open is the reader's choice.
    if (!wanted.hasAttribute(name) && name !== 'open') {
      shown.removeAttribute(name);
    }
  }
  for (const { name, value } of wanted.attributes) {
    if (shown.getAttribute(name) !== value) {
      shown.setAttribute(name, value);
    }
  }
}

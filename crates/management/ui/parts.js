// What pages are made of: parts that are read anew, forms, and buttons that act.
// Knows that the API refuses, not what it is asked.

import { Refusal, invalid } from './api.js';
import { confirmed } from './components/dialog.js';
import { element, show } from './elements.js';
import { count, text, titleOf, visible } from './figures.js';
import { EXAMPLES, ExactInteger, parseAmount, parseJson, writeAmount } from './values.js';

/**
 * A part of a page that is read anew every few seconds: `draw` makes its elements of what `read`
 * answers, `name` says what was refused.
 */
export function live(name, read, draw) {
  const node = element('section');
  let latest = 0;
  async function refresh() {
    const turn = (latest += 1);
    const drawn = await read().then(draw, (error) => refused(error, `${name}: `));
    // A slow answer must not take the place of a newer one.
    if (turn === latest) {
      show(node, drawn);
    }
  }
  return { node, refresh };
}

export function refused(error, about = '') {
  if (!(error instanceof Refusal)) {
    throw error;
  }
  if (error.isOfLogin) {
    document.dispatchEvent(new Event('login-refused'));
  }
  return element('p', { class: 'refusal' }, about + error.message);
}

const NOTICE_MS = 10_000;
let noticeEnds;

/** Says for a while what came of an action, also on the page that it leads to. */
export function tell(message, isRefusal = false) {
  const notice = document.getElementById('notice');
  notice.textContent = message;
  notice.className = isRefusal ? 'refusal' : '';
  clearTimeout(noticeEnds);
  noticeEnds = setTimeout(() => notice.replaceChildren(), NOTICE_MS);
}

/** Asks for the page to be read again, or for another one. */
export function moveOn(next) {
  if (next) {
    location.hash = next;
  } else {
    document.dispatchEvent(new Event('changed'));
  }
}

/**
 * A button that asks `question` first, since what it does cannot be undone. `label` names its object
 * for those who do not see the row around it; `next` is the page to go to afterwards. A question
 * that states a count is a function, which reads that count anew.
 */
export function action(caption, label, question, act, next) {
  const onclick = async () => {
    try {
      if (!(await confirmed(typeof question === 'function' ? await question() : question, caption))) {
        return;
      }
      await act();
      moveOn(next);
      tell(`${visible(label)}: done`);
    } catch (error) {
      tell(refused(error).textContent, true);
    }
  };
  return element('button', { type: 'button', class: 'danger', 'aria-label': label, onclick }, caption);
}

/**
 * A form that opens under its title. Fields are `[name, label, options]`, where options are the
 * attributes of the input, `choices` of a select, `json` for a JSON object, or the `unit` of a number.
 * `submit` gets their values by name and answers what to say, or elements to show.
 */
export const form = (title, caption, fields, submit) =>
  element('details', { class: 'card' }, element('summary', {}, title), bareForm(caption, fields, submit));

/**
 * The form without a title. Further options of a field are `help`, a line below it, and `control`,
 * an editor that takes the place of the input. `submit` also gets the pressed caption, and a function
 * that says something while it works.
 */
export function bareForm(caption, fields, submit) {
  const outcome = element('div', { role: 'status' });
  const inputs = fields.map(([name, label, options = {}]) => [name, label, options, input(name, options)]);
  const rows = inputs.map(([, label, options, input]) => (options.control ? input : element('div', { class: 'field' },
    element('label', { class: options.type === 'checkbox' && 'check' }, `${label} `, input),
    options.unit && amountHint(input, options.unit),
    options.help && element('small', {}, options.help))));
  const onsubmit = async (event) => {
    event.preventDefault();
    if (outcome.ariaBusy === 'true') {
      return;
    }
    outcome.ariaBusy = 'true';
    try {
      const values = Object.fromEntries(inputs.map(([name, ...field]) => [name, valueOf(...field)]));
      const said = await submit(values, event.submitter?.textContent, (words) => outcome.replaceChildren(words));
      outcome.replaceChildren(...[said].flat());
      moveOn();
    } catch (error) {
      outcome.replaceChildren(refused(error));
      // The end of a long form may be out of sight.
      outcome.scrollIntoView({ block: 'nearest' });
    } finally {
      outcome.ariaBusy = 'false';
    }
  };
  const buttons = element('div', { class: 'buttons' }, [caption].flat().map((text) => element('button', {}, text)));
  const onchange = () => inputs.forEach(([, , { control }]) => control?.update(submitted));
  const submitted = element('form', { onsubmit, onchange }, rows, buttons, outcome);
  onchange();
  return submitted;
}

function input(name, { choices, json, help, control, unit, ...attributes }) {
  if (control) {
    return control.node;
  }
  if (choices) {
    const options = choices.map((choice) => {
      const [value, label] = [choice].flat();
      return element('option', { value, selected: value === attributes.value }, label ?? visible(String(value)));
    });
    return element('select', { name }, options);
  }
  if (json || attributes.rows) {
    const { value = '', ...others } = attributes;
    return element('textarea', { name, rows: 2, spellcheck: 'false', ...others }, value);
  }
  // A browser's field for numbers drops the letters that are typed into it, so that 1h would be 1.
  const { type, min, max, ...others } = attributes;
  return element('input', { name, autocomplete: 'off', ...(type === 'number' ? others : attributes) });
}

/** A line that says how a size or a duration is understood while it is typed. */
export function amountHint(input, unit) {
  const hint = element('small');
  const update = () => {
    const amount = parseAmount(input.value, unit);
    const isBare = amount > 0 && String(amount) === input.value.trim();
    hint.textContent = amount === undefined ? `Takes ${EXAMPLES[unit]}.` : `${count(amount)} ${unit}${isBare ? ` (${writeAmount(amount, unit)})` : ''}`;
  };
  input.addEventListener('input', update);
  update();
  return hint;
}

/** The integer that was typed into the field `label`. */
export function typedAmount(label, typed, unit) {
  const amount = parseAmount(typed, unit);
  if (amount === undefined) {
    throw invalid(/^-?\d+$/.test(typed) ? `${label}: ${typed} does not fit into 64 bits.`
      : `${label}: expected ${EXAMPLES[unit] ?? 'a whole number'}, but found "${typed}".`);
  }
  return amount;
}

/** The JSON value that was typed into the field `label`. */
export function typedJson(label, typed) {
  let value;
  try {
    value = parseJson(typed);
  } catch (error) {
    throw invalid(`${label}: invalid JSON (${error.message}). Put keys and strings in double quotes.`);
  }
  // The broker would round an integer beyond 64 bits.
  const check = (part) => (part instanceof ExactInteger ? typedAmount(label, part.digits)
    : typeof part === 'object' && Object.values(part ?? {}).forEach(check));
  check(value);
  return value;
}

/** Numbers that are left out and empty JSON are `undefined`: the API then takes its defaults. */
function valueOf(label, { type, json, control, unit, min, max, value: initial }, input) {
  if (control) {
    return control.read();
  }
  if (type === 'checkbox') {
    return input.checked;
  }
  if (type !== 'number' && !json) {
    // A field of one line cannot hold the line breaks of a stored value.
    return typeof initial === 'string' && input.value === initial.replace(/[\r\n]/g, '') ? initial : input.value;
  }
  if (input.value.trim() === '') {
    return undefined;
  }
  const value = json ? typedJson(label, input.value) : typedAmount(label, input.value, unit);
  if (json && !input.value.trim().startsWith('{')) {
    throw invalid(`${label}: expected an object, such as {"name": "value"}.`);
  }
  if (!json && (value < min || value > max)) {
    throw invalid(`${label}: expected ${value < min ? `at least ${count(min)}` : `at most ${count(max)}`}.`);
  }
  return value;
}

/** Names with their values, without those that are not there. */
export function facts(values) {
  const known = Object.entries(values).filter(([, value]) => value !== undefined);
  return element('dl', {}, known.map(([name, value]) =>
    element('div', {}, element('dt', {}, name), element('dd', {}, value instanceof Node ? value : text(value)))));
}

/** Fields of an object as facts, under the names that the API has for them. */
export const fields = (object, ...names) => Object.fromEntries(names.map((name) => [titleOf(name), object[name]]));

/** The state of a queue or a client, so that trouble is seen. */
export const state = (name) =>
  element('span', { class: `state ${['running', 'idle'].includes(name) ? 'good' : 'bad'}` }, name === 'flow' ? 'flow (blocked)' : text(name));

// The dialog that redrives or moves messages. A dry run counts them, and the move then takes those.

/** @import { ChangePreview, Column, Consequence, Content, Field, MessageSelection, MoveReport, MoveRequest, Named } from '../types.js' */
import { get, invalid, path, post } from '../api.js';
import { element, show } from '../elements.js';
import { count, withNames } from '../figures.js';
import { bareForm, refused } from '../parts.js';
import { table } from '../table.js';
import { consequenceTable, withConsent } from './consent.js';
import { openDialog } from './dialog.js';
import { button, counted, note } from './layout.js';
import { selectionFacts } from './message-selection.js';

/**
 * A move or a dry run, between two of its batches.
 * @typedef {object} Run
 * @property {MoveRequest} request That of the next batch. Its `limit` is what remains.
 * @property {Pick<MoveReport, 'examined' | 'matched' | 'moved' | 'refused' | 'samples'> & {reasons: string[]}} totals
 * @property {ChangePreview} preview The consequences of the batches that the request's `tally` includes.
 * @property {Consequence[]} earlier Those of the batches before them.
 */

const DRY_RUN = 'Dry run';
const SAMPLES_MAX = 5;
const REASONS_MAX = 10;

/** @type {Field[]} */
const TARGET_FIELDS = [
  ['kind', 'Destination type', { choices: ['queue', 'exchange'] }],
  ['name', 'Destination', { required: true }],
  ['routing_key', 'Routing key', { help: 'For an exchange. If it is empty, each message keeps its own.' }],
];

/** @type {Field[]} */
const BOUND_FIELDS = [
  ['limit', 'Maximum number of messages', { type: 'number', min: 1, placeholder: 'no limit' }],
  ['rate', 'Messages per second', { type: 'number', min: 1, placeholder: 'no limit' }],
];

/** @type {(request: MoveRequest) => Run} */
const newRun = (request) => ({ request, totals: { examined: 0, matched: 0, moved: 0, refused: 0, samples: [], reasons: [] }, preview: {}, earlier: [] });

/**
 * Sends the next batch of a run, and returns whether another one follows. An error leaves the run unchanged.
 * @param {string} address
 * @param {Run} run
 */
async function sendBatch(address, run) {
  const { request, totals } = run;
  // With a rate, a request moves a second's worth, so that the progress is current and Stop is quick.
  const most = Math.min(request.limit ?? Infinity, request.rate ?? Infinity);
  /** @type {MoveReport} */
  const report = await post(address, { ...request, limit: Number.isFinite(most) ? most : undefined });
  run.request = {
    ...request,
    after: report.last_entry ?? request.after,
    cursor: report.cursor,
    tally: report.tally,
    // Without this bound, messages that are dead-lettered again would keep the run going.
    until: request.until ?? report.newest_entry,
    limit: request.limit && request.limit - report.matched,
  };
  run.preview = report;
  for (const key of /** @type {const} */ (['examined', 'matched', 'moved', 'refused'])) {
    totals[key] += report[key];
  }
  totals.samples = [...totals.samples, ...report.samples].slice(0, SAMPLES_MAX);
  totals.reasons = [...new Set([...totals.reasons, ...(report.reasons ?? [])])].slice(0, REASONS_MAX);
  return report.more && run.request.limit !== 0;
}

/**
 * @param {Run} run
 * @returns {Content[]}
 */
function outcome({ request: { dry_run: isDryRun }, totals: { examined, matched, moved, refused: left, samples, reasons }, preview, earlier }) {
  /** @type {Column<MoveReport['samples'][number]>[]} */
  const columns = [
    { title: 'Entry ID', field: 'entry' },
    { title: 'Would go to', field: 'to_exchange', show: (exchange, { to_routing_key: key }) =>
      (exchange === '' ? withNames`queue ${key}` : withNames`exchange ${exchange} with routing key ${key}`) },
  ];
  const done = isDryRun ? `${counted(matched - left, 'message')} would be moved` : `${counted(moved, 'message')} moved`;
  const { consequences = [], consequence_count: total = consequences.length } = preview;
  return [
    element('p', {}, element('strong', {}, done), `, of ${count(examined)} examined.`),
    left > 0 && element('p', { class: 'refusal' }, `${counted(left, 'message')} ${isDryRun ? 'would stay' : 'stayed'} here.`),
    ...reasons.map((reason) => note(reason)),
    consequenceTable({ consequences: [...earlier, ...consequences], consequence_count: earlier.length + total }),
    isDryRun && preview.consent && note('That is if no consumer makes room. You are asked before a message is lost.'),
    isDryRun && samples.length > 0 && table(matched - left > samples.length ? 'The first destinations' : 'Destinations', columns, samples),
  ];
}

/**
 * @param {'Redrive' | 'Move'} verb
 * @param {Named} queue
 * @param {MessageSelection} selection
 * @param {() => void} onMoved
 */
export function openMoveDialog(verb, { vhost, name }, selection, onMoved) {
  const queuePath = path`queues/${vhost}/${name}`;
  const address = `${queuePath}/${verb.toLowerCase()}`;
  const progress = element('progress', { 'aria-label': 'Progress' });
  const status = element('div', { class: 'stack', role: 'status' });
  let isStopped = false;
  const stop = button('Stop', () => {
    isStopped = true;
  });
  const running = element('div', { class: 'tools', hidden: true }, progress, stop);
  /**
   * The request that takes what the last dry run has counted, while the form still says the same.
   * @type {MoveRequest | undefined}
   */
  let planned;
  /** @type {Run | undefined} */
  let current;

  /** @param {MoveRequest | undefined} request */
  function plan(request) {
    planned = request;
    start.disabled = !request;
  }

  /**
   * Sends the remaining batches, and returns whether it has come to their end.
   * @param {Run} run
   * @param {string} query
   */
  async function finish(run, query) {
    let more = true;
    while (more && !isStopped && dialog.open) {
      more = await sendBatch(`${address}?${query}`, run);
      if (run === current) {
        const { examined, matched } = run.totals;
        progress.value = run.request.dry_run ? examined : matched;
        show(status, outcome(run));
      }
    }
    return !more;
  }

  /** @param {Run} run */
  async function dryRun(run) {
    const { request } = run;
    progress.max = Math.max(1, (await get(`${queuePath}?columns=messages`)).messages ?? 0);
    const isFinished = await finish(run, '');
    if (isFinished && run === current && run.totals.matched > 0) {
      plan({ ...request, dry_run: false, until: run.request.until, limit: run.totals.matched });
    }
    return isFinished;
  }

  /**
   * The dry run's consent is not used, because consumers may make room, so that nothing is lost.
   * @param {Run} run
   */
  async function move(run) {
    progress.max = run.request.limit;
    const done = await withConsent({
      question: withNames`${verb} the remaining messages of "${name}"?`,
      caption: verb,
      send: (query) => finish(run, query),
      async previewRest(ofBatch) {
        // The new consent is for the remaining messages, so the tally starts again.
        Object.assign(run, { request: { ...run.request, tally: undefined }, preview: {}, earlier: [...run.earlier, ...(run.preview.consequences ?? [])] });
        const rest = newRun({ ...run.request, rate: undefined, dry_run: true });
        if (!(await finish(rest, '')) || !dialog.open) {
          return undefined;
        }
        return rest.preview.consent ? rest.preview : ofBatch;
      },
    });
    return done?.result;
  }

  /**
   * @param {Record<string, any>} values
   * @param {string} pressed
   */
  async function submit({ kind, name: target, routing_key: key, limit, rate }, pressed) {
    if (kind === 'queue' && key) {
      throw invalid('A routing key applies only to an exchange. Clear it, or choose an exchange.');
    }
    const to = kind && { [kind]: target, routing_key: key || undefined };
    const run = newRun(planned && pressed === verb ? { ...planned, rate } : { ...selection, to, limit, dry_run: true });
    const { dry_run: isDryRun } = run.request;
    // A count is used up by the first attempt, even if that ends halfway.
    plan(undefined);
    [current, isStopped, running.hidden] = [run, false, false];
    show(status);
    progress.removeAttribute('value');
    try {
      const isFinished = await (isDryRun ? dryRun : move)(run);
      if (run === current) {
        show(status, outcome(run), note(isFinished ? 'Finished.' : `Stopped. To go on, start with ${DRY_RUN}.`));
      }
    } catch (error) {
      // What earlier batches moved stays moved, so their totals remain above the reason.
      show(status, run.totals.examined > 0 && outcome(run), refused(error));
    } finally {
      running.hidden = true;
    }
    if (!isDryRun) {
      onMoved();
    }
    return '';
  }

  function askForDryRun() {
    plan(undefined);
    show(status, note(`${DRY_RUN} counts the messages, and shows where they would go. ${verb} then takes those.`));
  }

  /** @type {HTMLFormElement} */
  const form = bareForm([DRY_RUN, verb], verb === 'Move' ? [...TARGET_FIELDS, ...BOUND_FIELDS] : BOUND_FIELDS, submit);
  const [tryOut, start] = form.querySelectorAll('button');
  // A count must never describe other values than the form has. The rate does not change it.
  form.addEventListener('input', ({ target }) => {
    if (target !== form.elements.namedItem('rate') && current?.request.dry_run) {
      [current, isStopped] = [undefined, true];
      askForDryRun();
    }
  });
  askForDryRun();
  const dialog = openDialog(withNames`${verb} messages of ${name}`,
    note(verb === 'Redrive' && 'Each dead letter returns to the queue that it was dead-lettered from, higher priorities first. ',
      'A message leaves this queue only after its destination has confirmed it. Those that arrive after the dry run stay.'),
    selectionFacts(selection), form, running, status);
  if (verb === 'Redrive') {
    form.requestSubmit(tryOut);
  }
}

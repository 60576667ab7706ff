// The dialog that redrives or moves messages, with a dry run and progress.

/** @import { Column, Content, Field, MessageSelection, MoveReport, Named } from '../types.js' */
import { Refusal, get, path, post } from '../api.js';
import { element, show } from '../elements.js';
import { count, withNames } from '../figures.js';
import { bareForm, refused } from '../parts.js';
import { table } from '../table.js';
import { openDialog } from './dialog.js';
import { button, counted, note } from './layout.js';
import { countedSelection } from './message-selection.js';

/**
 * @typedef {Pick<MoveReport, 'examined' | 'matched' | 'moved' | 'refused' | 'samples'> & {reasons: string[]}} Totals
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

/**
 * Sends one request per batch, and yields the totals after each.
 * @param {string} address
 * @param {{limit?: number, rate?: number, after?: number, until?: number} & Record<string, unknown>} request
 * @returns {AsyncGenerator<Totals>}
 */
async function* batches(address, { limit, ...request }) {
  /** @type {Totals} */
  const totals = { examined: 0, matched: 0, moved: 0, refused: 0, samples: [], reasons: [] };
  /** @type {MoveReport} */
  let report;
  let { after } = request;
  /** @type {string | undefined} */
  let cursor;
  /**
   * The newest message at the start. Without this bound, messages that are dead-lettered again would
   * keep the loop going.
   */
  let { until } = request;
  do {
    // With a rate, a request moves a second's worth, so that the progress is current and Stop is quick.
    const most = Math.min((limit ?? Infinity) - totals.matched, request.rate ?? Infinity);
    const remaining = Number.isFinite(most) ? most : undefined;
    report = /** @type {MoveReport} */ (await post(address, { ...request, after, cursor, until, limit: remaining }));
    after = report.last_entry ?? after;
    cursor = report.cursor;
    until ??= report.newest_entry;
    for (const key of /** @type {const} */ (['examined', 'matched', 'moved', 'refused'])) {
      totals[key] += report[key];
    }
    totals.samples = [...totals.samples, ...report.samples].slice(0, SAMPLES_MAX);
    totals.reasons = [...new Set([...totals.reasons, ...(report.reasons ?? [])])].slice(0, REASONS_MAX);
    yield totals;
  } while (report.more && totals.matched < (limit ?? Infinity));
}

/**
 * @param {Totals} totals
 * @param {boolean} isDryRun
 * @returns {Content[]}
 */
function outcome({ examined, matched, moved, refused: left, samples, reasons }, isDryRun) {
  /** @type {Column<MoveReport['samples'][number]>[]} */
  const columns = [
    { title: 'Entry ID', field: 'entry' },
    { title: 'Would go to', field: 'to_exchange', show: (exchange, { to_routing_key: key }) =>
      (exchange === '' ? `queue ${key}` : `exchange ${exchange} with routing key ${key}`) },
  ];
  const done = isDryRun ? `${counted(matched - left, 'message')} would be moved` : `${counted(moved, 'message')} moved`;
  return [
    element('p', {}, element('strong', {}, done), `, of ${count(examined)} examined.`),
    left > 0 && element('p', { class: 'refusal' }, `${counted(left, 'message')} ${isDryRun ? 'would stay' : 'stayed'} here.`),
    ...reasons.map((reason) => note(reason)),
    isDryRun && samples.length > 0 && table(matched - left > samples.length ? 'The first of them' : 'Destinations', columns, samples),
  ];
}

/**
 * @param {'Redrive' | 'Move'} verb
 * @param {Named} queue
 * @param {MessageSelection} selection
 * @param {() => void} onMoved
 */
export function openMoveDialog(verb, { vhost, name }, selection, onMoved) {
  const { entries = [] } = selection;
  const own = path`queues/${vhost}/${name}`;
  const progress = element('progress', { 'aria-label': 'Progress' });
  const status = element('div', { class: 'stack', role: 'status' });
  let isStopped = false;
  const stop = button('Stop', () => {
    isStopped = true;
  });
  const running = element('div', { class: 'tools', hidden: true }, progress, stop);

  /**
   * @param {Record<string, any>} values
   * @param {string} pressed
   */
  async function submit({ kind, name: target, routing_key: key, limit, rate }, pressed) {
    const isDryRun = pressed !== verb;
    if (kind === 'queue' && key) {
      throw new Refusal(0, { reason: 'A routing key applies only to an exchange. Clear it, or choose an exchange.' });
    }
    const request = {
      ...scope.bounded(),
      to: kind && { [kind]: target, routing_key: key || undefined },
      limit,
      rate: isDryRun ? undefined : rate,
      dry_run: isDryRun,
    };
    /** @type {Content[]} */
    let shown = [];
    isStopped = false;
    show(status);
    progress.removeAttribute('value');
    running.hidden = false;
    try {
      progress.max = Math.max(1, entries.length || ((await get(`${own}?columns=messages`)).messages ?? 0));
      for await (const totals of batches(`${own}/${verb.toLowerCase()}`, request)) {
        progress.value = Math.max(entries.length > 0 ? totals.matched : totals.examined, limit ? (progress.max * totals.matched) / limit : 0);
        shown = outcome(totals, isDryRun);
        show(status, shown);
        if (isStopped || !dialog.open) {
          break;
        }
      }
      show(status, shown, note(isStopped ? 'Stopped.' : 'Finished.'));
    } catch (error) {
      // What earlier batches moved stays moved, so their totals remain above the reason.
      show(status, shown, refused(error));
    } finally {
      running.hidden = true;
    }
    if (!isDryRun) {
      onMoved();
    }
    return '';
  }

  const scope = countedSelection(own, selection);
  const dialog = openDialog(withNames`${verb} messages of ${name}`,
    note(verb === 'Redrive' && 'Each dead letter returns to the queue that it was dead-lettered from, higher priorities first. ',
      'A message leaves this queue only after its destination has confirmed it.'),
    scope.node,
    bareForm([DRY_RUN, verb], verb === 'Move' ? [...TARGET_FIELDS, ...BOUND_FIELDS] : BOUND_FIELDS, submit),
    running,
    status);
}

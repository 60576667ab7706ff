// Exporting definitions, and importing them after a preview.

/** @import { Content, Field, ImportReport, Page, Table } from '../types.js' */
import { Refusal, askForText, invalid, path } from '../api.js';
import { consequenceTable, withConsent } from '../components/consent.js';
import { differenceList } from '../components/differences.js';
import { saveAs } from '../components/download.js';
import { badge, button, card, group, note, tiles } from '../components/layout.js';
import { element } from '../elements.js';
import { bytes, count, withNames } from '../figures.js';
import { bareForm, refused } from '../parts.js';
import { table } from '../table.js';
import { parseJson } from '../values.js';
import { readVhosts, vhostNames } from '../vhosts.js';

/** The largest file that the broker imports. */
const FILE_MAX = 24 * 1024 * 1024;
/** How many rows of each list of a report are shown. */
const ROWS_MAX = 100;

/** @returns {Field} */
const scopeField = () => ['vhost', 'Virtual host', { choices: [['', 'All virtual hosts, and users'], ...vhostNames()] }];

/** @param {string} vhost */
const scopePath = (vhost) => (vhost ? path`/${vhost}` : '');

/** @param {Record<string, string>} values */
async function download({ vhost }) {
  const text = await askForText('GET', `definitions${scopePath(vhost)}`);
  const name = `sluicemq-definitions-${new Date().toISOString().slice(0, 10)}.json`;
  saveAs(new Blob([text], { type: 'application/json' }), name);
  return `Downloaded ${name}`;
}

/** The lists of a file whose entries belong to a virtual host, and all its lists. */
const VHOST_SECTIONS = ['queues', 'exchanges', 'bindings', 'policies', 'parameters'];
const SECTIONS = [...VHOST_SECTIONS, 'users', 'vhosts', 'permissions', 'topic_permissions', 'global_parameters'];

/**
 * Refuses the files for which the API's reason would not say where the mistake is.
 * @param {string} name
 * @param {string} text
 * @param {string} vhost
 */
function checkFile(name, text, vhost) {
  /** @type {Record<string, (Table | null)[] | null> | null} */
  let file;
  try {
    file = JSON.parse(text);
  } catch (error) {
    throw invalid(`${name} is not valid JSON: ${/** @type {Error} */ (error).message}`);
  }
  const malformed = SECTIONS.find((section) => !Array.isArray(file?.[section] ?? []));
  if (malformed) {
    throw invalid(`${name}: "${malformed}" must be a list, in square brackets.`);
  }
  const entries = VHOST_SECTIONS.flatMap((section) => file?.[section] ?? []);
  if (!vhost && entries.length > 0 && entries.every((entry) => entry?.vhost === undefined)) {
    throw invalid(`${name} is the export of one virtual host. Choose the virtual host to import it into.`);
  }
}

/**
 * @param {ImportReport} report
 * @param {boolean} isPreview
 * @returns {Content[]}
 */
function reportOf({ created, changed, unchanged, skipped, warnings, errors = [], differences = [] }, isPreview) {
  const item = [{ title: 'Name', field: 'name' }, { title: 'Kind', field: 'kind' }, { title: 'Virtual host', field: 'vhost' }];
  const explained = [...item, { title: 'Reason', field: 'reason' }];
  /** @type {(caption: string, columns: unknown, rows: Table[]) => Content} */
  const section = (caption, columns, rows) => rows.length > 0
    && table(rows.length > ROWS_MAX ? `${caption}: the first ${ROWS_MAX} of ${count(rows.length)}` : caption, columns, rows.slice(0, ROWS_MAX));
  const [create, change, skip] = isPreview ? ['To create', 'To change', 'To skip'] : ['Created', 'Changed', 'Skipped'];
  return [
    tiles([[create, count(created.length)], [change, count(changed.length)], ['Unchanged', count(unchanged)], [skip, count(skipped.length)]]),
    section('Errors', explained, errors),
    section('Warnings', explained, warnings),
    section(skip, explained, skipped),
    section(change, item, changed),
    section('Old and new values',
      [{ title: 'Object', field: 'item' }, { title: 'List', field: 'list' }, { title: 'Changes', field: 'fields', show: differenceList }], differences),
    section(create, item, created),
  ];
}

/** @returns {Page} */
export function definitionsPage() {
  const result = element('section', { class: 'stack', 'aria-live': 'polite' });

  /**
   * @param {string} name
   * @param {string} scope
   * @param {string} text The text that was previewed, even if the file has changed since.
   * @param {ImportReport} preview
   */
  async function importText(name, scope, text, preview) {
    const previewed = [...result.childNodes];
    try {
      const imported = await withConsent({ question: withNames`Import ${name}?`, caption: 'Import', preview, send(query) {
        result.replaceChildren(note('Importing…'));
        return askForText('POST', `definitions${scope}?report=true&${query}`, text);
      } });
      result.replaceChildren(...(imported
        ? [card('Import finished', element('div', { class: 'stack' }, reportOf(parseJson(imported.result), false))).node] : previewed));
    } catch (error) {
      result.replaceChildren(card('Import failed', refused(error), note('Changes that were made before the error remain.')).node);
    }
    await readVhosts();
  }

  /** @type {HTMLFormElement} */
  const importForm = bareForm('Preview', [['file', 'Definitions file', { type: 'file', accept: '.json', required: true }], scopeField()],
    async (/** @type {Record<string, string>} */ { vhost }) => {
      result.replaceChildren();
      const file = /** @type {File} */ (new FormData(importForm).get('file'));
      if (file.size > FILE_MAX) {
        throw new Refusal(0, { reason: `${file.name} has ${bytes(file.size)}, and the limit is ${bytes(FILE_MAX)}. Import one virtual host at a time.` });
      }
      const text = await file.text().catch(() => {
        throw new Refusal(0, { reason: `${file.name} cannot be read. It may have changed; choose it again.` });
      });
      checkFile(file.name, text, vhost);
      /** @type {ImportReport} */
      const plan = parseJson(await askForText('POST', `import-plan${scopePath(vhost)}`, text));
      const next = plan.errors?.length
        ? element('p', { class: 'refusal' }, 'The broker would refuse this file. Correct the errors, and preview it again.')
        : element('div', { class: 'tools' },
          button('Import', () => importText(file.name, scopePath(vhost), text, plan), { class: 'primary' }), note('Nothing has been changed yet.'));
      result.replaceChildren(card(`Preview of ${file.name}`, next, element('div', { class: 'stack' }, consequenceTable(plan), reportOf(plan, true))).node);
      return '';
    });
  importForm.addEventListener('change', () => result.replaceChildren());

  return {
    title: 'Definitions',
    parts: [
      group('pair',
        card('Export', note('Queues, exchanges, bindings and policies, without messages.'),
          element('p', {}, badge('secret', 'warning'), ' The file has the passwords of shovels and upstreams in clear text. ',
            'An export of all virtual hosts also has the users’ password hashes.'),
          bareForm('Download', [scopeField()], download)),
        card('Import', note('An import creates and updates objects. It deletes none, but its policies can make queues drop messages, which the preview shows. ',
          'It also reads RabbitMQ’s exports.'), importForm)),
      result,
    ],
  };
}

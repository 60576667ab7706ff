// Shovels and federation: the state of each link, and the forms that set them up. No URI is shown with
// its credentials.

/** @import { Column, Content, FederationLink, Field, Page, Parameter, Shovel } from '../types.js' */
import { deletion } from '../admin.js';
import { Refusal, get, path, put, remove } from '../api.js';
import { formButton } from '../components/form-dialog.js';
import { button, note } from '../components/layout.js';
import { element, link } from '../elements.js';
import { live, moveOn, state, tell } from '../parts.js';
import { may } from '../session.js';
import { number, table } from '../table.js';
import { inChosenVhost, vhostField } from '../vhosts.js';

const UPSTREAMS = 'parameters/federation-upstream';

/**
 * Removes the user name, the password and the query, which can hold a key's password.
 * @param {unknown} uri
 */
const withoutCredentials = (uri) => (/\?.*@/s.test(String(uri)) ? '(hidden)' : String(uri).replace(/^(\w+:\/\/)?.*@/s, '$1').split('?')[0]);

/** @param {Content[]} parts */
const lines = (...parts) => parts.filter(Boolean).map((part) => element('div', {}, part));

/** @param {string | undefined} words */
const detail = (words) => words && element('small', { class: 'quiet' }, words);

/** @param {string | undefined} node */
const runsOn = (node) => detail(node && `Node: ${node}`);

/**
 * A URI without a host means this broker, which few readers would guess.
 * @param {string | undefined} uri
 */
function uriText(uri) {
  const shown = uri && withoutCredentials(uri);
  return shown && element('span', {}, element('code', {}, shown), /^amqp:\/\/(\/|$)/.test(shown) && detail(' (this broker)'));
}

/**
 * A button for an action that needs no confirmation.
 * @param {string} caption
 * @param {string} what
 * @param {() => Promise<unknown>} act
 */
const command = (caption, what, act) => button(caption, async () => {
  await act();
  tell(`${caption} ${what}: done`);
  moveOn();
}, { 'aria-label': `${caption} ${what}` });

/**
 * The column of a row's buttons, for those who may use them.
 * @template Row
 * @param {(row: Row) => Content[]} buttonsOf
 * @returns {Column<Row>[]}
 */
const actionColumn = (buttonsOf) => (may('policymaker')
  ? [{ title: 'Actions', field: '', show: (_, row) => element('div', { class: 'buttons' }, buttonsOf(row)) }]
  : []);

/**
 * The field of a URI. It hides what is typed, because a URI contains a password.
 * @type {(name: string, label: string, options: Record<string, unknown>) => Field}
 */
const uriField = (name, label, options) =>
  [name, label, { type: 'password', autocomplete: 'new-password', placeholder: 'amqp://user:password@host/vhost', ...options }];

/** @type {Field[]} */
const COMMON_FIELDS = [
  ['ack-mode', 'Acknowledge', { choices: ['on-confirm', 'on-publish', 'no-ack'], help: 'Only on-confirm loses no message in a failure.' }],
  ['others', 'Other keys (JSON)', { json: true, placeholder: '{"reconnect-delay": 5}' }],
];

/**
 * Adds a parameter with the fields that were filled in. The API would replace one of the same name.
 * @param {string} component
 * @param {string} noun
 * @param {Record<string, any>} values
 */
async function addParameter(component, noun, { vhost, name, others = {}, ...fields }) {
  if (typeof others !== 'object' || others === null || Array.isArray(others)) {
    throw new Refusal(0, { reason: 'Other keys (JSON): expected an object' });
  }
  /** @type {Parameter[]} */
  const existing = await get(`${path`parameters/${component}/${vhost}`}?columns=name`);
  if (existing.some((parameter) => parameter.name === name)) {
    throw new Refusal(0, { reason: `The ${noun} "${name}" exists already. Delete it, or choose another name.` });
  }
  const given = Object.entries(fields).filter(([, value]) => value !== '' && value !== undefined);
  const value = { ...Object.fromEntries(given), ...others };
  await put(path`parameters/${component}/${vhost}/${name}`, { value }).catch((error) => {
    // A refusal may quote a URI.
    error.message = error.message.replaceAll(/\w+:\/\/\S*/g, withoutCredentials);
    throw error;
  });
}

/**
 * Describes one end of a shovel.
 * @type {(uri?: string, queue?: string, exchange?: string, key?: string) => Content}
 */
const shovelEnd = (uri, queue, exchange, key) => lines(
  queue === undefined && exchange === undefined && uri && 'each message’s own exchange',
  queue !== undefined && `queue ${queue}`,
  exchange !== undefined && `exchange ${exchange || '(default)'}`,
  key && `key ${key}`,
  uriText(uri));

/** @param {Shovel} shovel */
function shovelButtons({ vhost, name, type, paused }) {
  const what = `shovel ${name}`;
  const own = () => path`shovels/vhost/${vhost}/${name}`;
  return [
    paused ? command('Resume', what, () => put(`${own()}/resume`)) : command('Pause', what, () => put(`${own()}/pause`)),
    !paused && command('Restart', what, () => remove(`${own()}/restart`)),
    type !== 'static' && deletion(what, () => path`parameters/shovel/${vhost}/${name}`),
  ];
}

const addShovel = () => formButton('Add a shovel', 'Add', () => [
  ['name', 'Name', { required: true }],
  vhostField(),
  uriField('src-uri', 'Source URI', { help: 'Leave it empty for this virtual host.' }),
  ['src-queue', 'Source queue'],
  ['src-exchange', 'Source exchange', { help: 'Instead of a queue. A queue on the source keeps what is published while the shovel is down.' }],
  ['src-exchange-key', 'Source binding key'],
  uriField('dest-uri', 'Destination URI', { help: 'Leave it empty for this virtual host.' }),
  ['dest-queue', 'Destination queue'],
  ['dest-exchange', 'Destination exchange', { help: 'Instead of a queue. Without either, each message keeps its exchange.' }],
  ['dest-exchange-key', 'Destination routing key'],
  ['src-delete-after', 'Delete the shovel', { choices: [['never', 'Never'], ['queue-length', 'After the messages that are there now']] }],
  ...COMMON_FIELDS,
], async (values) => {
  const local = `amqp:///${encodeURIComponent(values.vhost)}`;
  await addParameter('shovel', 'shovel', { ...values, 'src-uri': values['src-uri'] || local, 'dest-uri': values['dest-uri'] || local });
  return { notice: `Shovel ${values.name} added` };
});

/** @returns {Page} */
export function shovelsPage() {
  /** @type {Column<Shovel>[]} */
  const columns = [
    { title: 'Name', field: 'name', show: (name, { type }) => lines(name, type === 'static' && detail('from a file')) },
    { title: 'Virtual host', field: 'vhost' },
    { title: 'State', field: 'state', show: (name, { paused, reason, blocked_status: blocked = 'running', node }) => (paused
      ? state('paused')
      : lines(state(name === 'running' ? blocked : name), detail(reason), runsOn(node))) },
    { title: 'Source', field: 'src_uri', show: (uri, row) => shovelEnd(uri, row.src_queue, row.src_exchange, row.src_exchange_key) },
    { title: 'Destination', field: 'dest_uri', show: (uri, row) => shovelEnd(uri, row.dest_queue, row.dest_exchange, row.dest_exchange_key) },
    number('Forwarded', 'forwarded'),
    ...actionColumn(shovelButtons),
  ];
  const draw = (/** @type {Shovel[]} */ rows) =>
    table('Shovels', columns, failedFirst(rows, (row) => row.state === 'terminated' && !row.paused));
  return {
    title: 'Shovels',
    actions: [may('policymaker') && addShovel()],
    parts: [may('monitoring') ? live('Shovels', () => get('shovels').then(inChosenVhost), draw) : note('The state of shovels needs the tag monitoring.')],
  };
}

/**
 * A table shows only its first rows, and those that have failed must be among them.
 * @template Row
 * @param {Row[]} rows
 * @param {(row: Row) => boolean} hasFailed
 */
const failedFirst = (rows, hasFailed) => [...rows.filter(hasFailed), ...rows.filter((row) => !hasFailed(row))];

function federationLinks() {
  /** @param {FederationLink} row */
  const localName = ({ type, queue, exchange }) => `${type} ${queue ?? exchange}`;
  /** @param {FederationLink} row */
  const buttons = (row) => [command('Restart', `link of ${localName(row)} to ${row.upstream}`, () =>
    remove(path`federation-links/vhost/${row.vhost}/${row.id}/${row.node}/restart`))];
  /** @type {Column<FederationLink>[]} */
  const columns = [
    { title: 'Queue or exchange', field: 'type', show: (type, row) => link(localName(row), `${type}s`, row.vhost, row.queue ?? row.exchange) },
    { title: 'Virtual host', field: 'vhost' },
    { title: 'State', field: 'status', show: (status, { error, node }) => lines(state(status), detail(error), runsOn(node)) },
    { title: 'Upstream', field: 'upstream', show: (name, { uri }) => lines(name, uriText(uri)) },
    { title: 'Name on the upstream', field: '', show: (_, row) => row.upstream_queue ?? row.upstream_exchange ?? '' },
    ...actionColumn(buttons),
  ];
  return live('Federation links', () => get('federation-links').then(inChosenVhost), (/** @type {FederationLink[]} */ rows) =>
    table('Federation links', columns, failedFirst(rows, ({ status }) => status === 'error')));
}

function upstreams() {
  /** @param {Parameter} upstream */
  const buttons = ({ vhost, name }) => [deletion(`upstream ${name}`, () => `${UPSTREAMS}/${path`${vhost}/${name}`}`)];
  /** @type {Column<Parameter>[]} */
  const columns = [
    { title: 'Name', field: 'name' },
    { title: 'Virtual host', field: 'vhost' },
    { title: 'URI', field: 'value.uri', show: (uris) => lines(...[uris].flat().map(uriText)) },
    { title: 'Settings', field: 'value', show: (value) => lines(...Object.entries(value ?? {})
      .filter(([key, setting]) => key !== 'uri' && !JSON.stringify(setting).includes('://'))
      .map(([key, setting]) => `${key}: ${JSON.stringify(setting)}`)) },
    ...actionColumn(buttons),
  ];
  return live('Upstreams', () => get(UPSTREAMS).then(inChosenVhost), (/** @type {Parameter[]} */ rows) => table('Upstreams', columns, rows));
}

const addUpstream = () => formButton('Add an upstream', 'Add', () => [
  ['name', 'Name', { required: true }],
  vhostField(),
  uriField('uri', 'URI', { required: true }),
  ['queue', 'Upstream queue', { help: 'Leave it empty for the local name.' }],
  ['exchange', 'Upstream exchange', { help: 'Leave it empty for the local name.' }],
  ['max-hops', 'Maximum hops', { type: 'number', min: 1, placeholder: '1' }],
  ...COMMON_FIELDS,
], async (values) => {
  await addParameter('federation-upstream', 'upstream', values);
  return { notice: `Upstream ${values.name} added. Name it in a policy to create links.` };
});

/** @returns {Page} */
export const federationPage = () => ({
  title: 'Federation',
  actions: [may('policymaker') && addUpstream()],
  parts: [
    may('monitoring') ? federationLinks() : note('The state of links needs the tag monitoring.'),
    ...(may('policymaker') ? [upstreams()] : []),
    note('A queue or an exchange gets a link when its ', link('policy', 'policies'), ' names an upstream with the key federation-upstream.'),
  ],
});

// Shovels and federation: the state of each link, and the forms that set them up. No list shows the
// credentials of a URI, and no form a stored password.

/** @import { Column, Content, FederationLink, LinkKind, Page, Parameter, Shovel } from '../types.js' */
import { deletion } from '../admin.js';
import { get, path, put, remove } from '../api.js';
import { button, note } from '../components/layout.js';
import { addLinkButton, editLinkButton, withoutCredentials } from '../components/link-form.js';
import { element, link } from '../elements.js';
import { visible, withNames } from '../figures.js';
import { live, moveOn, state, tell } from '../parts.js';
import { may } from '../session.js';
import { number, table } from '../table.js';
import { inChosenVhost } from '../vhosts.js';

const UPSTREAMS = 'parameters/federation-upstream';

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

const LOCAL_HELP = 'Leave it empty for this virtual host.';

/** @type {LinkKind} */
const SHOVEL = {
  component: 'shovel',
  noun: 'shovel',
  fields: [
    ['src-uri', 'Source URI', { help: LOCAL_HELP }],
    ['src-queue', 'Source queue'],
    ['src-exchange', 'Source exchange', { help: 'Instead of a queue. A queue on the source keeps what is published while the shovel is down.' }],
    ['src-exchange-key', 'Source binding key'],
    ['dest-uri', 'Destination URI', { help: LOCAL_HELP }],
    ['dest-queue', 'Destination queue'],
    ['dest-exchange', 'Destination exchange', { help: 'Instead of a queue. Without either, each message keeps its exchange.' }],
    ['dest-exchange-key', 'Destination routing key'],
    ['src-delete-after', 'Delete the shovel', { choices: [['never', 'Never'], ['queue-length', 'After the messages that are there now']] }],
  ],
};

/** @type {LinkKind} */
const UPSTREAM = {
  component: 'federation-upstream',
  noun: 'upstream',
  nextStep: 'Name it in a policy to create links.',
  fields: [
    ['uri', 'URI', { help: 'For this virtual host, leave it empty and name another queue or exchange.' }],
    ['queue', 'Upstream queue', { help: 'Leave it empty for the local name.' }],
    ['exchange', 'Upstream exchange', { help: 'Leave it empty for the local name.' }],
    ['max-hops', 'Maximum hops', { type: 'number', min: 1, placeholder: '1' }],
  ],
};

/**
 * Describes one end of a shovel.
 * @type {(uri?: string, queue?: string, exchange?: string, key?: string) => Content}
 */
const shovelEnd = (uri, queue, exchange, key) => lines(
  queue === undefined && exchange === undefined && uri && 'each message’s own exchange',
  queue !== undefined && withNames`queue ${queue}`,
  exchange !== undefined && withNames`exchange ${exchange || '(default)'}`,
  key && withNames`key ${key}`,
  uriText(uri));

/** @param {Shovel} shovel */
function shovelButtons({ vhost, name, type, paused }) {
  const what = withNames`shovel ${name}`;
  const own = () => path`shovels/vhost/${vhost}/${name}`;
  return [
    paused ? command('Resume', what, () => put(`${own()}/resume`)) : command('Pause', what, () => put(`${own()}/pause`)),
    !paused && command('Restart', what, () => remove(`${own()}/restart`)),
    type !== 'static' && editLinkButton(SHOVEL, { vhost, name }),
    type !== 'static' && deletion(what, () => path`parameters/shovel/${vhost}/${name}`),
  ];
}

/** @returns {Page} */
export function shovelsPage() {
  /** @type {Column<Shovel>[]} */
  const columns = [
    { title: 'Name', field: 'name', show: (name, { type }) => lines(visible(name), type === 'static' && detail('from a file')) },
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
    actions: [may('policymaker') && addLinkButton('Add a shovel', SHOVEL)],
    parts: [live('Shovels', () => get('shovels').then(inChosenVhost), draw)],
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
    { title: 'Upstream', field: 'upstream', show: (name, { uri }) => lines(visible(name), uriText(uri)) },
    { title: 'Name on the upstream', field: '', show: (_, row) => row.upstream_queue ?? row.upstream_exchange ?? '' },
    ...actionColumn(buttons),
  ];
  return live('Federation links', () => get('federation-links').then(inChosenVhost), (/** @type {FederationLink[]} */ rows) =>
    table('Federation links', columns, failedFirst(rows, ({ status }) => status === 'error')));
}

function upstreams() {
  /** @param {Parameter} upstream */
  const buttons = ({ vhost, name, origin }) => (origin === 'file' ? [] : [
    editLinkButton(UPSTREAM, { vhost, name }),
    deletion(withNames`upstream ${name}`, () => `${UPSTREAMS}/${path`${vhost}/${name}`}`),
  ]);
  /** @type {Column<Parameter>[]} */
  const columns = [
    { title: 'Name', field: 'name', show: (name, { origin }) => lines(visible(name), origin === 'file' && detail('from a file')) },
    { title: 'Virtual host', field: 'vhost' },
    { title: 'URI', field: 'value.uri', show: (uris) => lines(...[uris].flat().map(uriText)) },
    { title: 'Settings', field: 'value', show: (value) => lines(...Object.entries(value ?? {})
      .filter(([key, setting]) => key !== 'uri' && !JSON.stringify(setting).includes('://'))
      .map(([key, setting]) => `${key}: ${JSON.stringify(setting)}`)) },
    ...actionColumn(buttons),
  ];
  return live('Upstreams', () => get(`${UPSTREAMS}?file_links=true`).then(inChosenVhost), (/** @type {Parameter[]} */ rows) => table('Upstreams', columns, rows));
}

/** @returns {Page} */
export const federationPage = () => ({
  title: 'Federation',
  actions: [may('policymaker') && addLinkButton('Add an upstream', UPSTREAM)],
  parts: [
    federationLinks(),
    ...(may('policymaker') ? [upstreams()] : []),
    note('A queue or an exchange gets a link when its ', link('policy', 'policies'), ' names an upstream with the key federation-upstream.'),
  ],
});

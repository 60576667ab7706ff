// The page of one virtual host.

/** @import { Page, Vhost } from '../types.js' */
import { get, path, post, put, remove } from '../api.js';
import { formButton } from '../components/form-dialog.js';
import { historyQuery, vhostCharts } from '../components/history.js';
import { card, loaded, usageMeter } from '../components/layout.js';
import { permissionButtons, permissionLists } from '../components/permissions.js';
import { problemsOf } from '../components/problems.js';
import { link } from '../elements.js';
import { action, facts, live } from '../parts.js';
import { readVhosts } from '../vhosts.js';

/** @param {Vhost} vhost */
const details = (vhost) => facts({
  Description: vhost.description,
  Tags: vhost.tags.join(', '),
  'Default queue type': vhost.default_queue_type,
  Tracing: vhost.tracing,
  'Protected from deletion': vhost.protected_from_deletion,
  'Memory on this node': usageMeter('Memory', vhost.usage.memory),
  'Disk on this node': usageMeter('Disk', vhost.usage.disk),
});

/** @param {string} name */
function editButton(name) {
  const own = path`vhosts/${name}`;
  /** @type {Vhost} */
  let vhost;
  return formButton(`Edit virtual host ${name}`, 'Save', async () => {
    vhost = await get(own);
    return [
      ['description', 'Description', { value: vhost.description }],
      ['tags', 'Tags', { value: vhost.tags.join(', ') }],
      ['default_queue_type', 'Default queue type',
        { choices: [...new Set(['classic', 'quorum', 'stream', vhost.default_queue_type])], value: vhost.default_queue_type }],
      ['tracing', 'Copy every publish and delivery to amq.rabbitmq.trace', { type: 'checkbox', checked: vhost.tracing }],
      ['isProtected', 'Protect from deletion', { type: 'checkbox', checked: vhost.protected_from_deletion }],
    ];
  }, async ({ isProtected, ...settings }) => {
    await put(own, settings);
    if (isProtected !== vhost.protected_from_deletion) {
      await (isProtected ? post(`${own}/deletion/protection`) : remove(`${own}/deletion/protection`));
    }
    return { notice: `Virtual host ${name} saved` };
  }, 'Edit');
}

/**
 * @param {string} name
 * @returns {Page}
 */
export function vhostPage(name) {
  const own = path`vhosts/${name}`;
  const question = `Delete the virtual host "${name}" with all its queues and messages?`;
  return {
    title: name,
    trail: [link('Virtual hosts', 'vhosts')],
    actions: [
      editButton(name),
      ...permissionButtons({ vhost: name }),
      action('Delete', `Delete virtual host ${name}`, question, () => remove(own).then(readVhosts), '#/vhosts'),
    ],
    parts: [loaded(`Virtual host ${name}`, () => get(`${own}?${historyQuery('lengths', 'msg_rates', 'data_rates')}`), (_, current) => [
      problemsOf({ type: 'vhost', name }),
      card('Details', live('Details', current, details)),
      vhostCharts(current),
      ...permissionLists(`${own}/`),
    ])],
  };
}

// The page of one virtual host.

/** @import { Page, Vhost } from '../types.js' */
import { QUEUE_TYPES } from '../admin.js';
import { get, path, post, put, remove } from '../api.js';
import { editButton } from '../components/form-dialog.js';
import { historyQuery, vhostCharts } from '../components/history.js';
import { card, counted, loaded, usageMeter } from '../components/layout.js';
import { permissionButtons, permissionLists } from '../components/permissions.js';
import { problemsOf } from '../components/problems.js';
import { link } from '../elements.js';
import { withNames } from '../figures.js';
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
function editVhostButton(name) {
  const own = path`vhosts/${name}`;
  /** @returns {Promise<Vhost>} */
  const read = () => get(`${own}?columns=description,tags,default_queue_type,has_default_queue_type,tracing,protected_from_deletion`);
  return editButton(`Edit virtual host ${name}`, read, (vhost) => [
    ['description', 'Description', { value: vhost.description }],
    ['tags', 'Tags', { value: vhost.tags.join(', '), help: 'Any words, with commas between them.' }],
    ['type', 'Default queue type', { choices: QUEUE_TYPES, value: vhost.has_default_queue_type ? vhost.default_queue_type : '' }],
    ['tracing', 'Copy every publish and delivery to amq.rabbitmq.trace', { type: 'checkbox', checked: vhost.tracing }],
    ['isProtected', 'Protect from deletion', { type: 'checkbox', checked: vhost.protected_from_deletion }],
  ], async ({ isProtected, tags, type, ...settings }, vhost) => {
    // A stored tag may contain a comma.
    await put(own, { ...settings, tags: tags === vhost.tags.join(', ') ? vhost.tags : tags, default_queue_type: type || undefined });
    if (isProtected !== vhost.protected_from_deletion) {
      await (isProtected ? post(`${own}/deletion/protection`) : remove(`${own}/deletion/protection`));
    }
    return { notice: withNames`Virtual host ${name} saved` };
  });
}

/**
 * @param {string} name
 * @returns {Page}
 */
export function vhostPage(name) {
  const own = path`vhosts/${name}`;
  const question = async () => {
    const { messages = 0 } = await get(`${own}?columns=messages`);
    return withNames`Delete the virtual host "${name}" with all its queues and messages? Its reachable queues have ${counted(messages, 'message')} now.`;
  };
  return {
    title: name,
    trail: [link('Virtual hosts', 'vhosts')],
    actions: [
      editVhostButton(name),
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

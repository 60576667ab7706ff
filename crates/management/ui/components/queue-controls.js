// The controls of a queue's deliveries: pause, resume, and retry now.

/** @import { Content, Field, Queue } from '../types.js' */
import { path, post, put } from '../api.js';
import { element } from '../elements.js';
import { time } from '../figures.js';
import { moveOn, tell } from '../parts.js';
import { formButton } from './form-dialog.js';
import { button, counted } from './layout.js';

/**
 * @param {Queue} queue
 * @returns {Content[]}
 */
export function deliveryButtons({ vhost, name, state }) {
  const address = path`queues/${vhost}/${name}`;
  /** @returns {Field[]} */
  const fields = () => [['ends', 'Ends after', { type: 'number', unit: 'milliseconds', min: 1,
    help: 'If it is empty, the pause lasts until it is resumed. A paused queue still accepts messages, and they can expire.' }]];
  const pauseButton = (/** @type {string} */ caption) => {
    const opener = formButton(caption, 'Pause', fields, async ({ ends }) => {
      await put(`${address}/pause`, { duration_ms: ends });
      return { notice: `Pause queue ${name}: done` };
    });
    // Without a label, a refresh turns Pause into Resume in place, so it keeps the focus.
    opener.removeAttribute('aria-label');
    return opener;
  };
  const resume = button('Resume', async () => {
    await put(`${address}/resume`);
    tell(`Resume queue ${name}: done`);
    moveOn();
  });
  const retry = button('Retry now', async () => {
    const { retried } = await post(`${address}/retry`);
    tell(`Queue ${name}: ${counted(retried, 'waiting message')} retried`);
    moveOn();
  });
  return state === 'paused' ? [resume, pauseButton('Change the pause'), retry] : [pauseButton('Pause'), retry];
}

/**
 * @param {Queue} queue
 * @returns {Content}
 */
export const pauseEnd = ({ paused_until_ms: at }) => at !== undefined && element('span', {}, `Resumes at ${time(at)}`);

// A time-series chart with axes, a tooltip, horizontal marks and shaded periods, drawn by uPlot.

import { element } from '../elements.js';
import UPlot from '../vendor/uplot/uPlot.esm.js';

/**
 * @typedef {object} Unit
 * @property {string} name
 * @property {(value: number) => string} format For the legend and the tooltip.
 * @property {(value: number) => string} formatTick
 * @property {number[]} steps The distances that ticks may have.
 *
 * @typedef {object} ChartData Times are in seconds since the epoch.
 * @property {[number, number]} range
 * @property {number[]} times Oldest first.
 * @property {(number | null)[][]} values For each line, one value per time; `null` interrupts it.
 * @property {{label: string, value: number}[]} marks
 * @property {{label: string, periods: [number, number][]}} [shading]
 */

const HEIGHT = 190;
const FONT_SIZE = 11;

/**
 * @param {number} seconds
 * @param {boolean} withSeconds
 */
const clock = (seconds, withSeconds) => new Date(seconds * 1000).toLocaleTimeString([], {
  hour: '2-digit', minute: '2-digit', second: withSeconds ? '2-digit' : undefined, hourCycle: 'h23',
});

/**
 * @param {string} className
 * @param {string} label
 * @param {string} [value]
 * @returns {HTMLElement}
 */
const legendEntry = (className, label, value) =>
  element('span', {}, element('i', { class: className }), label, value && element('b', {}, ` ${value}`));

/**
 * @param {string} title
 * @param {Unit} unit
 * @param {string[]} labels One for each line.
 * @returns {{node: HTMLElement, draw(data: ChartData): void}}
 */
export function chart(title, unit, labels) {
  const tooltip = element('div', { class: 'tooltip', role: 'status' });
  const frame = element('div', {
    class: 'plot', tabindex: 0, role: 'group', 'aria-label': `${title} chart. The left and right arrow keys read its values.`,
  }, tooltip);
  const legend = element('figcaption', {});
  const node = element('figure', { class: 'card chart' },
    element('h2', {}, title, !title.endsWith(unit.name) && element('small', {}, ` ${unit.name}`)), frame, legend);
  /** @type {ChartData | undefined} */
  let data;
  /** @type {UPlot | undefined} */
  let plot;

  /**
   * Resolves a colour of the style sheet for the current theme, because a canvas cannot.
   * @param {string} variable
   */
  function colour(variable) {
    frame.style.color = `var(--${variable})`;
    return getComputedStyle(frame).color;
  }

  /** @param {UPlot} drawn */
  function drawShading(drawn) {
    const { ctx: context, bbox: box } = drawn;
    context.save();
    context.fillStyle = colour('shading');
    for (const period of data?.shading?.periods ?? []) {
      const [from, to] = period.map((moment) => Math.max(box.left, Math.round(drawn.valToPos(moment, 'x', true))));
      context.fillRect(from, box.top, to - from, box.height);
    }
    context.restore();
  }

  /** @param {UPlot} drawn */
  function drawMarks(drawn) {
    const { ctx: context, bbox: box } = drawn;
    const scale = UPlot.pxRatio;
    context.save();
    context.font = `${FONT_SIZE * scale}px ${getComputedStyle(frame).fontFamily}`;
    context.lineWidth = scale;
    context.setLineDash([5 * scale, 4 * scale]);
    context.textAlign = 'left';
    context.textBaseline = 'bottom';
    let labelLeft = box.left + 6 * scale;
    data?.marks.forEach(({ label, value }, index) => {
      const y = Math.round(drawn.valToPos(value, 'y', true));
      context.strokeStyle = context.fillStyle = colour(`mark-${index}`);
      context.beginPath();
      context.moveTo(box.left, y);
      context.lineTo(box.left + box.width, y);
      context.stroke();
      // Side by side, so that the labels of close marks do not overlap.
      context.fillText(label, labelLeft, y - 2 * scale);
      labelLeft += context.measureText(label).width + 12 * scale;
    });
    context.restore();
  }

  /** @param {UPlot} drawn */
  function showTooltip({ cursor: { idx: index, left = -1 }, over }) {
    const moment = left < 0 ? undefined : data?.times[index ?? -1];
    if (!data || index == null || moment === undefined) {
      tooltip.replaceChildren();
      return;
    }
    const isShaded = data.shading?.periods.some(([from, to]) => from < moment && moment <= to);
    tooltip.replaceChildren(
      element('time', {}, clock(moment, true)),
      ...data.values.map((values, line) => legendEntry(`line-${line}`, labels[line], unit.format(values[index] ?? NaN))),
      ...(isShaded && data.shading ? [legendEntry('shading', data.shading.label)] : []));
    const x = over.offsetLeft + left;
    tooltip.style.left = `${x > frame.clientWidth / 2 ? x - tooltip.offsetWidth - 12 : x + 12}px`;
  }

  /** @returns {UPlot.Options} */
  function options() {
    /** @type {UPlot.Axis} */
    const axis = {
      stroke: () => colour('quiet'),
      font: `${FONT_SIZE}px ${getComputedStyle(frame).fontFamily}`,
      grid: { stroke: () => colour('line'), width: 1 },
      ticks: { show: false },
    };
    return {
      width: frame.clientWidth,
      height: HEIGHT,
      padding: [10, 28, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false }, points: { size: 7 } },
      scales: {
        x: { range: () => data?.range ?? [0, 1] },
        y: { range: (_, __, max) => [0, 1.15 * Math.max(1, max ?? 0, ...(data?.marks.map(({ value }) => value) ?? []))] },
      },
      axes: [
        { ...axis, grid: { show: false }, size: 26, space: 80,
          values: (_, ticks, __, ___, step) => ticks.map((tick) => clock(tick, step < 60)) },
        { ...axis, size: 72, incrs: unit.steps, values: (_, ticks) => ticks.map(unit.formatTick) },
      ],
      series: [{}, ...labels.map((label, line) => ({
        label, stroke: () => colour(`line-${line}`), width: 2, points: { show: () => data?.times.length === 1 },
      }))],
      hooks: { drawAxes: [drawShading], draw: [drawMarks], setCursor: [showTooltip] },
    };
  }

  function render() {
    if (!data || frame.clientWidth === 0) {
      return;
    }
    /** @type {UPlot.AlignedData} */
    const columns = [data.times, ...data.values];
    if (!plot) {
      plot = new UPlot(options(), columns, frame);
      document.addEventListener('theme-changed', render);
      return;
    }
    if (plot.width !== frame.clientWidth) {
      plot.setSize({ width: frame.clientWidth, height: HEIGHT });
    }
    plot.setData(columns);
  }

  // The observer is also called when the chart leaves the document, because its size becomes zero.
  const observer = new ResizeObserver(() => {
    if (frame.isConnected) {
      render();
    } else {
      observer.disconnect();
      document.removeEventListener('theme-changed', render);
      plot?.destroy();
    }
  });
  observer.observe(frame);

  frame.addEventListener('keydown', (/** @type {KeyboardEvent} */ event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (step && !event.altKey && plot && data?.times.length) {
      event.preventDefault();
      const last = data.times.length - 1;
      const index = plot.cursor.idx == null ? last : Math.min(Math.max(plot.cursor.idx + step, 0), last);
      plot.setCursor({ left: Math.max(0, plot.valToPos(data.times[index], 'x')), top: 0 });
    }
  });
  frame.addEventListener('blur', () => plot?.setCursor({ left: -10, top: -10 }));

  /** @param {ChartData} next */
  function draw(next) {
    data = next;
    legend.replaceChildren(
      ...next.values.map((values, line) => legendEntry(`line-${line}`, labels[line], unit.format(values.at(-1) ?? 0))),
      ...next.marks.map(({ label, value }, index) => legendEntry(`mark mark-${index}`, label, unit.format(value))),
      ...(next.shading?.periods.length ? [legendEntry('shading', next.shading.label)] : []));
    render();
  }
  return { node, draw };
}

// Draws a statement's mean latency in each of the last periods, and marks new plans.

import { now } from './api.js';
import { MARGIN, ticks } from './chart.js';
import { announce, clamp, followKeys } from './cursor.js';
import { el, patch, svg } from './dom.js';
import { latency, plural, timeOfDay } from './format.js';

const HEIGHT = 130;
const LABEL = { width: 60, height: 14 };

/** @param {StatementPeriod} period */
const describe = ({ time, mean, calls }) =>
  `${timeOfDay(time).slice(0, 5)}: ${latency(mean)}, ${plural(calls, 'call')}`;

export class LatencyBars {
  /** @type {StatementPeriod[]} */
  #periods = [];
  /** @type {number[]} */
  #changes = [];
  /**
   * The number of periods with calls after the one that the keyboard has selected.
   * @type {number | null}
   */
  #cursor = null;
  #readout = el('small');
  #plot;
  #axis;

  /**
   * @param {string} title
   * @param {{seconds: number, count: number}} axis The length and the number of the periods.
   */
  constructor(title, axis) {
    this.#axis = axis;
    this.#plot = svg('svg', { class: 'plot', role: 'slider', 'aria-label': title });
    this.element = el('div', '', el('header', '', el('h3', '', title), this.#readout), this.#plot);
    followKeys(
      this.#plot,
      (columns) => this.#select(clamp((this.#cursor ?? 0) - columns, this.#periods.length - 1)),
      () => this.#select(null),
    );
  }

  /**
   * @param {StatementPeriod[]} periods
   * @param {number[]} changes The times of new plans, ascending.
   */
  update(periods, changes) {
    this.#periods = periods
      .filter(({ time }) => time >= this.#start())
      .sort((a, b) => a.time - b.time);
    this.#changes = changes;
    this.#draw();
  }

  #start() {
    const { seconds, count } = this.#axis;
    return (Math.floor(now() / seconds) + 1 - count) * seconds;
  }

  /** @param {number | null} cursor */
  #select(cursor) {
    this.#cursor = cursor;
    this.#draw();
  }

  #draw() {
    const [{ seconds, count }, start, shown] = [this.#axis, this.#start(), this.#periods];
    const width = Math.max(180, this.element.clientWidth - MARGIN.left - MARGIN.right);
    const levels = ticks(Math.max(0.0001, ...shown.map(({ mean }) => mean)), false);
    const scale = (HEIGHT - MARGIN.top - MARGIN.bottom) / levels[levels.length - 1];
    const x = (/** @type {number} */ time) =>
      MARGIN.left + ((time - start) / seconds / count) * width;
    const y = (/** @type {number} */ value) => HEIGHT - MARGIN.bottom - value * scale;
    const size = `${MARGIN.left + width + MARGIN.right} ${HEIGHT + LABEL.height}`;
    const step = (seconds * count) / (width < 6 * LABEL.width ? 3 : 6);
    const times = [];
    for (let time = Math.ceil(start / step) * step; time <= start + seconds * count; time += step)
      times.push(time);
    const selected = this.#cursor === null ? undefined : shown.at(-1 - this.#cursor);
    patch(this.#readout, selected && describe(selected));
    announce(
      this.#plot,
      selected ? (selected.time - start) / seconds / count : 1,
      selected ? describe(selected) : 'No calls',
    );
    this.#plot.setAttribute('viewBox', `0 ${-LABEL.height} ${size}`);
    patch(
      this.#plot,
      levels.map((level) => [
        svg('path', { class: 'grid', d: `M${MARGIN.left} ${y(level)}h${width}` }),
        svg(
          'text',
          { x: MARGIN.left - 8, y: y(level), dy: 4, 'text-anchor': 'end' },
          latency(level),
        ),
      ]),
      times.map((at) =>
        svg(
          'text',
          { x: x(at), y: HEIGHT - 6, 'text-anchor': 'middle' },
          timeOfDay(at).slice(0, 5),
        ),
      ),
      shown.map((period) =>
        svg(
          'path',
          {
            class: `period ${period === selected ? 'color-2' : 'color-0'}`,
            d: `M${x(period.time) + 1} ${y(0)}V${y(period.mean) - 1}h${width / count - 1}V${y(0)}z`,
          },
          svg('title', {}, describe(period)),
        ),
      ),
      this.#changes
        .filter((time) => time >= start)
        .map((time, index, all) => [
          svg('path', { class: 'cursor', d: `M${x(time)} ${-LABEL.height}V${y(0)}` }),
          // Close marks share a label.
          (index === 0 || x(time) - x(all[index - 1]) > LABEL.width) &&
            svg('text', { x: x(time) - 4, y: -2, 'text-anchor': 'end' }, 'New plan'),
        ]),
    );
  }
}

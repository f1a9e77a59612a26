// Live line charts with one line for each node.

import { get, now } from './api.js';
import { announce, clamp, followKeys } from './cursor.js';
import { el, patch, svg } from './dom.js';
import { bytes, compact, latency, nodeName, percent, timeOfDay } from './format.js';
import { linesOf, merge, stepOf } from './series.js';
import { card, nodeColor } from './widgets.js';

/** @typedef {import('./series.js').Line} Line */

const HEIGHT = 170;
export const MARGIN = { left: 68, right: 20, top: 8, bottom: 24 };
const PERIODS = { 'Last 5 minutes': 300, 'Last 15 minutes': 900, 'Last hour': 3600 };
/** The seconds that an update repeats, in case a node missed the previous one. */
const OVERLAP = 10;
/** After a longer pause, in seconds, the whole period is loaded again. */
const MAX_UPDATE = 60;
/** Candidates for the seconds between labels. */
const TIME_STEPS = [15, 30, 60, 120, 300, 600, 1200, 1800];

/** @type {Record<Measure, [title: string, format: import('./format.js').Format, smallestAxis: number]>} */
const MEASURES = {
  statements: ['Statements per second', compact, 4],
  requests: ['Requests served per second', compact, 4],
  p99: ['Latency, 99th percentile', latency, 0.0004],
  p50: ['Latency, median', latency, 0.0001],
  commits: ['Commits per second', compact, 4],
  retries: ['Retries per second', compact, 4],
  errors: ['Errors per second', compact, 4],
  cpu: ['CPU, share of one core', percent, 0.04],
  memory: ['Memory', bytes, 4096],
  sessions: ['Sessions', compact, 4],
  leases: ['Leases', compact, 4],
  bytes: ['Data', bytes, 4096],
  logSync: ['Raft log sync time', latency, 0.0004],
};

/**
 * Returns up to five round values from zero to at least `max`.
 * @param {number} max
 * @param {boolean} isBinary
 */
export function ticks(max, isBinary) {
  const base = isBinary ? 2 : 10;
  const unit = base ** Math.floor(Math.log(max / 4) / Math.log(base));
  const step = unit * ([1, 2, 5].find((factor) => factor * unit * 4 >= max) ?? 10);
  return Array.from({ length: Math.ceil(max / step) + 1 }, (_, index) => index * step);
}

/**
 * Splits a line where a point is missing.
 * @param {Line['values']} values
 * @param {number} gap
 */
function segments(values, gap) {
  /** @type {Line['values'][]} */
  const all = [];
  let previous = -Infinity;
  for (const point of values) {
    if (point.time - previous > gap) all.push([]);
    all[all.length - 1].push(point);
    previous = point.time;
  }
  return all;
}

/**
 * Returns a line's classes. A node has its own colour, and dots if an earlier line has that too.
 * @param {Line[]} lines
 * @param {number} index
 */
function colorOf(lines, index) {
  const colors = lines.map(({ id }) => (id === null ? 'median' : nodeColor(id)));
  const repeats = colors.slice(0, index).filter((color) => color === colors[index]).length;
  return repeats ? `${colors[index]} repeat-${Math.min(repeats, 2)}` : colors[index];
}

/** A grid of charts that share their period and cursor. */
export class Charts {
  /** The period in seconds. */
  #seconds = 300;
  /** @type {import('./series.js').Series} */
  #series = new Map();
  /**
   * When the series were last refreshed, unless the period has changed since.
   * @type {number | null}
   */
  #loaded = null;
  /** @type {Map<Measure, Line[]>} */
  #lines = new Map();
  /**
   * The cursor's position as a fraction of the time axis.
   * @type {number | null}
   */
  #cursor = null;
  /** The fraction of the time axis between two points. */
  #step = 0.01;
  #end = now();
  #charts;
  #node;

  /** @param {{measures?: Measure[], node?: number}} options By default, all of both. */
  constructor({ measures = /** @type {Measure[]} */ (Object.keys(MEASURES)), node } = {}) {
    this.#node = node;
    this.#charts = measures.map((measure) => {
      const [title] = MEASURES[measure];
      const plot = svg('svg', {
        class: 'plot',
        height: HEIGHT,
        role: 'slider',
        'aria-label': title,
      });
      const [legend, time] = [el('div', 'legend'), el('small')];
      plot.addEventListener('pointermove', ({ clientX }) => {
        const { left, width } = plot.getBoundingClientRect();
        this.#point(
          clamp((clientX - left - MARGIN.left) / (width - MARGIN.left - MARGIN.right), 1),
        );
      });
      plot.addEventListener('pointerleave', () => this.#point(null));
      followKeys(
        plot,
        (columns) => this.#point(clamp((this.#cursor ?? 1) + columns * this.#step, 1)),
        () => this.#point(null),
      );
      return { measure, plot, legend, time, element: card(title, time, plot, legend) };
    });
    this.element = el(
      'div',
      'charts',
      this.#charts.map(({ element }) => element),
    );
    new ResizeObserver(() => requestAnimationFrame(() => this.#draw())).observe(this.element);
  }

  /** Returns a heading with a menu that selects the period. */
  header() {
    const options = Object.entries(PERIODS).map(([label, value]) => el('option', { value }, label));
    const period = el('select', { 'aria-label': 'Period' }, options);
    period.addEventListener('change', () => {
      [this.#seconds, this.#loaded] = [Number(period.value), null];
      // The next poll reports a failure.
      this.refresh().catch(() => {});
    });
    return el('header', '', el('h2', '', 'Measurements'), period);
  }

  async refresh() {
    const [seconds, began] = [this.#seconds, now()];
    // The whole period of 100 nodes has megabytes, so later requests ask only for what is new.
    const missing = Math.ceil(began - (this.#loaded ?? 0)) + OVERLAP;
    const wanted = missing < MAX_UPDATE ? missing : seconds;
    const only = this.#node !== undefined ? `&node=${this.#node}` : '';
    const { nodes } = await get('series', `?seconds=${wanted}${only}`);
    if (seconds !== this.#seconds) return;
    [this.#loaded, this.#end] = [began, now()];
    this.#series = merge(this.#series, nodes, seconds, this.#end);
    for (const { measure } of this.#charts)
      this.#lines.set(measure, linesOf(this.#series, measure));
    this.#draw();
  }

  /** @param {number | null} cursor */
  #point(cursor) {
    this.#cursor = cursor;
    this.#draw();
  }

  #draw() {
    const firsts = [...this.#series.values()].map((points) => points[0]?.time ?? Infinity);
    // A young cluster's short history fills the chart.
    const start = Math.min(this.#end - 60, ...firsts);
    const period = this.#end - start;
    this.#step = stepOf(this.#seconds) / period;
    const gap = 2.5 * stepOf(this.#seconds);
    const selected = start + period * (this.#cursor ?? 1);
    const width = this.#charts[0].plot.clientWidth - MARGIN.left - MARGIN.right;
    if (width <= 0) return;
    const x = (/** @type {number} */ time) =>
      (MARGIN.left + ((time - start) / period) * width).toFixed(1);
    const step = TIME_STEPS.find((seconds) => (seconds / period) * width > 75) ?? 3600;
    const times = [];
    for (let time = Math.ceil(start / step) * step; time < this.#end - period / 30; time += step)
      times.push(time);

    for (const { measure, plot, legend, time } of this.#charts) {
      const [, format, smallestAxis] = MEASURES[measure];
      const shown = this.#lines.get(measure) ?? [];
      const levels = ticks(
        Math.max(smallestAxis, ...shown.flatMap(({ values }) => values.map(({ value }) => value))),
        format === bytes,
      );
      const scale = (HEIGHT - MARGIN.top - MARGIN.bottom) / levels[levels.length - 1];
      const y = (/** @type {number} */ value) =>
        (HEIGHT - MARGIN.bottom - value * scale).toFixed(1);
      const grid = levels.map((level) => [
        svg('path', { class: 'grid', d: `M${MARGIN.left} ${y(level)}h${width}` }),
        svg(
          'text',
          { x: MARGIN.left - 8, y: y(level), dy: 4, 'text-anchor': 'end' },
          format(level),
        ),
      ]);
      const labels = times.map((at) =>
        svg(
          'text',
          { x: x(at), y: HEIGHT - 6, 'text-anchor': 'middle' },
          timeOfDay(at).slice(0, step < 60 ? 8 : 5),
        ),
      );
      const lines = shown.map(({ values }, index) =>
        segments(values, gap).map((segment) => {
          const path = `M${segment.map((one) => `${x(one.time)} ${y(one.value)}`).join('L')}h0`;
          return [
            svg('path', {
              class: `area ${colorOf(shown, index)}`,
              d: `${path}V${y(0)}H${x(segment[0].time)}z`,
            }),
            svg('path', { class: `line ${colorOf(shown, index)}`, d: path }),
          ];
        }),
      );
      const hasCursor = this.#cursor !== null;
      patch(
        plot,
        grid,
        labels,
        lines,
        hasCursor && svg('path', { class: 'cursor', d: `M${x(selected)} 0V${y(0)}` }),
      );
      patch(time, hasCursor && timeOfDay(selected));
      const readings = shown.map(({ id, values }) => {
        const point = values.findLast(
          (one) => one.time <= selected + gap / 5 && one.time > selected - gap,
        );
        return [id === null ? 'Median' : nodeName(id), format(point?.value)];
      });
      patch(
        legend,
        readings.map(([name, value], index) =>
          el('span', '', el('span', `node ${colorOf(shown, index)}`, name), value),
        ),
      );
      const spoken = readings.map((reading) => reading.join(' ')).join(', ');
      announce(plot, this.#cursor ?? 1, `${timeOfDay(selected)}: ${spoken}`);
    }
  }
}

// Live line charts with one line for each node.

import { get, now } from './api.js';
import { el, patch, svg } from './dom.js';
import { bytes, compact, latency, percent, timeOfDay } from './format.js';
import { card, nodeColor, nodeLabel } from './widgets.js';

const HEIGHT = 170;
const MARGIN = { left: 68, right: 20, top: 8, bottom: 24 };
/** The server divides a period into this many points, but samples only every two seconds. */
const POINTS = 150;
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
function ticks(max, isBinary) {
  const base = isBinary ? 2 : 10;
  const unit = base ** Math.floor(Math.log(max / 4) / Math.log(base));
  const step = unit * ([1, 2, 5].find((factor) => factor * unit * 4 >= max) ?? 10);
  return Array.from({ length: Math.ceil(max / step) + 1 }, (_, index) => index * step);
}

/**
 * Splits a line where a value or a point is missing.
 * @param {Point[]} points
 * @param {Measure} measure
 * @param {number} gap
 */
function segments(points, measure, gap) {
  /** @type {{time: number, value: number}[][]} */
  const all = [];
  let previous = -Infinity;
  for (const { time, [measure]: value } of points) {
    if (value == null) continue;
    if (time - previous > gap) all.push([]);
    all[all.length - 1].push({ time, value });
    previous = time;
  }
  return all;
}

/**
 * The points last shown, so that a dead node's lines outlive a change of page.
 * @type {Map<number, Point[]>}
 */
let received = new Map();

/** A grid of charts that share their period and cursor. */
export class Charts {
  /** The period in seconds. */
  seconds = 300;
  /** @type {Map<number, Point[]>} */
  #nodes = received;
  /**
   * The pointer's position as a fraction of the time axis.
   * @type {number | null}
   */
  #cursor = null;
  #end = now();
  #charts;

  constructor(measures = /** @type {Measure[]} */ (Object.keys(MEASURES))) {
    this.#charts = measures.map((measure) => {
      const [title] = MEASURES[measure];
      const plot = svg('svg', { class: 'plot', height: HEIGHT, role: 'img', 'aria-label': title });
      const [legend, time] = [el('div', 'legend'), el('small')];
      plot.addEventListener('pointermove', ({ clientX }) => {
        const { left, width } = plot.getBoundingClientRect();
        this.#point(
          Math.min(
            1,
            Math.max(0, (clientX - left - MARGIN.left) / (width - MARGIN.left - MARGIN.right)),
          ),
        );
      });
      plot.addEventListener('pointerleave', () => this.#point(null));
      return { measure, plot, legend, time, element: card(title, time, plot, legend) };
    });
    this.element = el(
      'div',
      'charts',
      this.#charts.map(({ element }) => element),
    );
    new ResizeObserver(() => requestAnimationFrame(() => this.#draw())).observe(this.element);
  }

  async refresh() {
    const { nodes } = await get('series', `?seconds=${this.seconds}`);
    // A node's history is lost when it stops, so the page keeps what it has already received.
    this.#end = now();
    this.#nodes = new Map(
      nodes.map(({ id, points }) => {
        const earlier = (this.#nodes.get(id) ?? []).filter(
          ({ time }) => time < (points?.[0]?.time ?? Infinity),
        );
        return [
          id,
          [...earlier, ...(points ?? [])].filter(({ time }) => time >= this.#end - this.seconds),
        ];
      }),
    );
    received = this.#nodes;
    this.#draw();
  }

  /** @param {number | null} cursor */
  #point(cursor) {
    this.#cursor = cursor;
    this.#draw();
  }

  #draw() {
    const nodes = [...this.#nodes];
    const all = nodes.flatMap(([, points]) => points);
    // A young cluster's short history fills the chart.
    const start = all.reduce((first, { time }) => Math.min(first, time), this.#end - 60);
    const period = this.#end - start;
    const gap = 2.5 * Math.max(2, this.seconds / POINTS);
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
      const levels = ticks(
        all.reduce((max, one) => Math.max(max, one[measure] ?? 0), smallestAxis),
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
      const lines = nodes.map(([id, points]) =>
        segments(points, measure, gap).map((segment) => {
          const path = `M${segment.map((one) => `${x(one.time)} ${y(one.value)}`).join('L')}h0`;
          return [
            svg('path', {
              class: `area ${nodeColor(id)}`,
              d: `${path}V${y(0)}H${x(segment[0].time)}z`,
            }),
            svg('path', { class: `line ${nodeColor(id)}`, d: path }),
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
      patch(
        legend,
        nodes.map(([id, points]) => {
          const point = points.findLast(
            (one) => one.time <= selected + gap / 5 && one.time > selected - gap,
          );
          return el('span', '', nodeLabel(id), format(point?.[measure]));
        }),
      );
    }
  }
}

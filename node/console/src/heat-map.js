// Draws requests by key (down) and time (across), with one band for each table.

import { clamp, followKeys } from './cursor.js';
import { el, patch, svg } from './dom.js';
import { compact, timeOfDay } from './format.js';
import { card } from './widgets.js';

/** From cold to hot. */
const COLORS = [
  [20, 28, 62],
  [58, 60, 170],
  [176, 62, 160],
  [248, 118, 82],
  [255, 226, 120],
];
const COLUMNS_MIN = 12;
const ROW_HEIGHT = 8;
const BAND_HEIGHT_MIN = 22;
const HINT = 'Point at a cell, or use the arrow keys, to see its keys and rate.';

/**
 * The square root keeps light traffic visible beside a hot spot.
 * @param {number} fraction
 */
function color(fraction) {
  const position = Math.sqrt(fraction) * (COLORS.length - 1);
  const [from, to] = [COLORS[Math.floor(position)], COLORS[Math.ceil(position)]];
  return `rgb(${from.map((channel, index) => Math.round(channel + (to[index] - channel) * (position % 1)))})`;
}

/**
 * Stretches a grid of unit cells.
 * @param {number} columns
 * @param {number} rows
 * @param {number} height
 * @param {Content} cells
 */
const grid = (columns, rows, height, cells) =>
  svg(
    'svg',
    { class: 'cells', viewBox: `0 0 ${columns} ${rows}`, height, preserveAspectRatio: 'none' },
    cells,
  );

export class HeatMap {
  #bands = el('div', { class: 'heat', role: 'application', 'aria-label': 'Heat map' });
  #scale = el('small', 'scale');
  #readout = el('p', { class: 'readout', 'aria-live': 'polite' }, HINT);
  element = card('Requests by key and time', this.#scale, this.#bands, this.#readout);
  /** @type {Heat} */
  #heat = { end: 0, step: 0, rows: [] };
  /**
   * The cell that the keyboard has selected.
   * @type {{row: number, age: number} | null}
   */
  #cursor = null;

  constructor() {
    this.#bands.addEventListener('pointerover', ({ target }) => {
      const cell = target instanceof SVGElement ? target.dataset : {};
      patch(this.#readout, cell.row ? this.#describe(Number(cell.row), Number(cell.age)) : HINT);
    });
    followKeys(
      this.#bands,
      (columns, rows) => {
        const { row, age } = this.#cursor ?? { row: 0, age: 0 };
        this.#select({ row: row + rows, age: age - columns });
      },
      () => this.#select(null),
    );
  }

  /** @param {{row: number, age: number} | null} cell May lie outside of the map. */
  #select(cell) {
    const { rows } = this.#heat;
    this.#cursor = null;
    this.#bands.querySelector('.selected')?.removeAttribute('class');
    if (!cell || !rows.length) return patch(this.#readout, HINT);
    const [row, age] = [
      clamp(cell.row, rows.length - 1),
      clamp(cell.age, rows[0].rates.length - 1),
    ];
    this.#cursor = { row, age };
    this.#bands.querySelector(`[data-row="${row}"][data-age="${age}"]`)?.classList.add('selected');
    patch(this.#readout, this.#describe(row, age));
  }

  /**
   * @param {number} row
   * @param {number} age The number of later columns.
   */
  #describe(row, age) {
    const { rows, end, step } = this.#heat;
    const { table, from, rates } = rows[row];
    const next = rows[row + 1]?.table === table && rows[row + 1].from;
    const keys = [table, from && ` from ${from}`, next && ` up to ${next}`];
    return [
      `${timeOfDay(end - age * step)} · about ${compact(rates.at(-1 - age))} requests/s · `,
      keys,
    ];
  }

  /** @param {Heat} heat */
  update(heat) {
    this.#heat = heat;
    const { rows, end, step } = heat;
    if (!rows.length)
      return patch(this.#bands, el('p', 'empty', 'No requests have been sampled yet.'));
    const max = Math.max(1, ...rows.flatMap(({ rates }) => rates));
    const columns = Math.max(COLUMNS_MIN, rows[0].rates.length);
    const starts = [...rows.keys()].filter((index) => rows[index].table !== rows[index - 1]?.table);
    const bands = starts.map((first, index) => {
      const band = rows.slice(first, starts[index + 1]);
      const cells = band.map(({ rates }, y) =>
        rates.map((rate, column) => {
          const age = rates.length - 1 - column;
          const place = { x: columns - 1 - age, y, width: 1, height: 1 };
          return svg('rect', {
            ...place,
            fill: color(rate / max),
            'data-row': first + y,
            'data-age': age,
          });
        }),
      );
      const height = Math.max(BAND_HEIGHT_MIN, band.length * ROW_HEIGHT);
      return [el('code', '', band[0].table), grid(columns, band.length, height, cells)];
    });
    const times = [3, 2, 1, 0].map((third) =>
      el('small', '', timeOfDay(end - (columns * step * third) / 3)),
    );
    patch(this.#bands, bands, el('div', 'times', times));
    const shades = Array.from({ length: 32 }, (_, x) =>
      svg('rect', { x, width: 1, height: 1, fill: color(x / 31) }),
    );
    patch(this.#scale, '0', grid(shades.length, 1, 8, shades), `${compact(max)}/s`);
    if (this.#cursor) this.#select(this.#cursor);
  }
}

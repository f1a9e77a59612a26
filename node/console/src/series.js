// Keeps the nodes' points between refreshes, and chooses the lines that a chart shows.

/** The server divides a period into this many points, but samples only every two seconds. */
const POINTS = 150;
/** More lines cannot be told apart. */
const MAX_LINES = 8;
/** With more nodes, a chart shows this many of the highest, and the median. */
const HIGHEST = 5;

/** @typedef {Map<number, Point[]>} Series Each node's points, oldest first. */
/** @typedef {{id: number | null, values: {time: number, value: number}[]}} Line */

/**
 * Returns the seconds between the points of a period.
 * @param {number} seconds
 */
export const stepOf = (seconds) => 2 * Math.ceil(seconds / POINTS / 2);

/**
 * Adds new points, and keeps about as many as the server sends for the period.
 * @param {Series} known
 * @param {Api['series']['nodes']} nodes
 * @param {number} seconds
 * @param {number} end
 * @returns {Series}
 */
export const merge = (known, nodes, seconds, end) =>
  new Map(
    nodes.map(({ id, points }) => {
      const first = points[0]?.time ?? Infinity;
      const all = [...(known.get(id) ?? []).filter(({ time }) => time < first), ...points];
      const kept = all.filter(
        ({ time }, index) =>
          time >= end - seconds && (time % stepOf(seconds) === 0 || index === all.length - 1),
      );
      return [id, kept];
    }),
  );

/** @param {number[]} values */
export const median = (values) => values.toSorted((a, b) => a - b)[(values.length - 1) >> 1];

/**
 * Returns a line for each node or, in a large cluster, for the nodes with the highest peaks and for
 * the median, whose ID is null.
 * @param {Series} series
 * @param {Measure} measure
 * @returns {Line[]}
 */
export function linesOf(series, measure) {
  const lines = [...series].map(([id, points]) => ({
    id,
    values: points.flatMap(({ time, [measure]: value }) => (value == null ? [] : { time, value })),
  }));
  if (lines.length <= MAX_LINES) return lines;
  /** @type {Map<number, number[]>} */
  const byTime = new Map();
  for (const { time, value } of lines.flatMap(({ values }) => values)) {
    if (!byTime.get(time)?.push(value)) byTime.set(time, [value]);
  }
  const medians = [...byTime].map(([time, values]) => ({ time, value: median(values) }));
  const highest = lines
    .map((line) => ({ line, peak: Math.max(0, ...line.values.map(({ value }) => value)) }))
    .sort((a, b) => b.peak - a.peak)
    .slice(0, HIGHEST)
    .map(({ line }) => line)
    .sort((a, b) => a.id - b.id);
  return [...highest, { id: null, values: medians.sort((a, b) => a.time - b.time) }];
}

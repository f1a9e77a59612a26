// Formats numbers and times. A missing value becomes a dash.

/** @typedef {(value: number | null | undefined) => string} Format */

/** @type {(format: (value: number) => string) => Format} */
const optional = (format) => (value) =>
  value == null || !Number.isFinite(value) ? '–' : format(value);
/** @param {number} value */
const rounded = (value) => Number(value.toPrecision(3));
const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });

export const count = optional((value) => Math.round(value).toLocaleString('en'));
export const compact = optional((value) => COMPACT.format(Number(value.toFixed(2))));
export const percent = optional((value) => `${Math.round(value * 100)}%`);

export const bytes = optional((value) => {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${rounded(value / 1024 ** power)} ${units[power]}`;
});

/**
 * Marks a format's values as estimates.
 * @type {(format: Format) => Format}
 */
export const estimated = (format) =>
  optional((value) => (value ? `≈ ${format(value)}` : format(value)));

/** Formats seconds in whole units. */
export const duration = optional((seconds) => {
  if (seconds < 120) return `${Math.max(0, Math.floor(seconds))} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 2 * 86_400) return `${Math.floor(seconds / 3600)} h`;
  return `${count(Math.floor(seconds / 86_400))} days`;
});

/** Formats seconds with three digits. */
export const latency = optional((seconds) => {
  if (seconds > 0 && seconds < 0.001) return `${rounded(seconds * 1e6)} µs`;
  if (seconds < 1) return `${rounded(seconds * 1e3)} ms`;
  return seconds < 1000 ? `${rounded(seconds)} s` : duration(seconds);
});

/** Formats Unix seconds as `2001-02-03 04:05:06`, in UTC like the logs. */
export const dateTime = optional((time) =>
  new Date(time * 1000).toISOString().slice(0, 19).replace('T', ' '),
);
export const timeOfDay = optional((time) => dateTime(time).slice(11));
export const nodeName = optional((id) => `n${id}`);

/**
 * @param {number} amount
 * @param {string} noun
 */
export const plural = (amount, noun) => `${count(amount)} ${noun}${amount === 1 ? '' : 's'}`;

/**
 * Joins the first few items.
 * @param {string[]} items
 */
export const list = (items) =>
  items.slice(0, 3).join(', ') + (items.length > 3 ? ` and ${items.length - 3} more` : '');

/**
 * Returns the heading for the nodes of a locality's region, if it has one.
 * @param {string} locality
 */
export function regionTitle(locality) {
  const region = /(?:^|,)region=([^,]+)/.exec(locality)?.[1];
  return region && `Region ${region}`;
}

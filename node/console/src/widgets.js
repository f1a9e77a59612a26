// Small elements that several pages use.

import { el, svg } from './dom.js';
import { count, list, nodeName } from './format.js';

/**
 * Strokes on a 20 by 20 grid.
 * @type {Record<string, string>}
 */
const ICONS = {
  overview: 'M3 3h6v8H3zM12 3h5v4h-5zM12 10h5v7h-5zM3 14h6v3H3z',
  nodes: 'M3 3h14v6H3zM3 11h14v6H3zM6 6h.5M6 14h.5',
  latency: 'M3 7h14l-3-3M17 13H3l3 3',
  databases: 'M3 5c0-3.3 14-3.3 14 0S3 8.3 3 5v10c0 3.3 14 3.3 14 0V5M3 10c0 3.3 14 3.3 14 0',
  ranges: 'M10 2l8 4-8 4-8-4zM2 10l8 4 8-4M2 14l8 4 8-4',
  statements: 'M3 5l5 5-5 5M10 15h7',
  sessions: 'M10 3a3.2 3.2 0 1 0 .01 0M3.5 17c1-6 12-6 13 0',
  jobs: 'M10 2.5a7.5 7.5 0 1 0 .01 0M10 6v4l3 2',
  settings: 'M3 6h14M3 14h14M7 3v6M13 11v6',
  events: 'M2 10h3l3-7 4 14 3-7h3',
  good: 'M4.5 10.5l4 4 7-8.5',
  warning: 'M10 4v7.5M10 15.5v.1',
  critical: 'M5.5 5.5l9 9M14.5 5.5l-9 9',
  neutral: 'M5 10h10',
};

/** @type {Record<string, Tone>} */
const STATUS_TONES = {
  live: 'good',
  healthy: 'good',
  succeeded: 'good',
  active: 'info',
  running: 'info',
  draining: 'info',
  leaving: 'info',
  paused: 'warning',
  reverting: 'warning',
  slow: 'warning',
  'not ready': 'warning',
  'no report': 'warning',
  'under-replicated': 'warning',
  'idle in transaction': 'warning',
  'idle in transaction (aborted)': 'warning',
  blocked: 'critical',
  'disk full': 'critical',
  failed: 'critical',
  unavailable: 'critical',
  unreachable: 'critical',
};

const NODE_COLORS = 12;

/** @param {string} name */
export const icon = (name) =>
  svg(
    'svg',
    { class: 'icon', viewBox: '0 0 20 20', 'aria-hidden': 'true' },
    svg('path', { d: ICONS[name] }),
  );

export const brand = () =>
  el('div', 'brand', el('img', { src: 'assets/icon.svg', alt: '' }), 'Meridian');

/**
 * @param {Tone} tone
 * @param {string} text
 */
export const badge = (tone, text) => el('span', `badge ${tone}`, text);

/** @param {string} name */
export const status = (name) => badge(STATUS_TONES[name] ?? 'neutral', name);

/**
 * Returns the class that gives a node the same colour everywhere.
 * @param {number} id
 */
export const nodeColor = (id) => `color-${(id - 1) % NODE_COLORS}`;

/** @param {number} id */
export const nodeLabel = (id) => el('span', `node ${nodeColor(id)}`, nodeName(id));

/**
 * Names a node, and marks it if it is down.
 * @param {number} id
 * @param {Set<number>} down
 */
export const nodeState = (id, down) =>
  down.has(id) ? badge('critical', `${nodeName(id)} down`) : nodeLabel(id);

/** @param {Overview} overview */
export const unreachable = ({ nodes }) =>
  new Set(nodes.filter((node) => !node.reachable).map((node) => node.id));

/**
 * @param {string} label
 * @param {number | null} fraction Null if it is unknown.
 * @param {Tone} tone
 */
export const meter = (label, fraction, tone = 'info') =>
  el(
    'span',
    `meter ${tone}`,
    label,
    el('progress', { ...(fraction !== null && { value: fraction || 0 }), 'aria-hidden': 'true' }),
  );

/**
 * @param {string} title
 * @param {Content} tools
 * @param {Content[]} content
 */
export const card = (title, tools, ...content) =>
  el(
    'section',
    { class: 'card', 'aria-label': title },
    el('header', '', el('h2', '', title), tools),
    content,
  );

/**
 * Lists values under their labels.
 * @param {Record<string, Content>} values
 */
export const facts = (values) =>
  el(
    'dl',
    'facts',
    Object.entries(values).map(([key, value]) =>
      el('div', '', el('dt', '', key), el('dd', '', value)),
    ),
  );

/**
 * @param {string} title
 * @param {string} text
 */
export const codeBlock = (title, text) => [el('h3', '', title), el('pre', '', text)];

/**
 * @param {Tone} tone
 * @param {string} text
 */
export const notice = (tone, text) => el('p', `notice ${tone}`, text);

/**
 * Says what a list lacks.
 * @param {Gathered} gathered
 * @param {number} shown
 */
export const omissions = ({ missing, total }, shown) => [
  missing.length > 0 &&
    notice('warning', `This page has no data from ${list(missing.map(nodeName))}.`),
  total > shown && notice('info', `This page has the top ${count(shown)} of ${count(total)} rows.`),
];

import { now } from '../api.js';
import { TOLERANCE, imbalances, meanOf } from '../balance.js';
import { Charts } from '../chart.js';
import { DISK_WARNING, diskUsed } from '../checks.js';
import { el, patch, svg } from '../dom.js';
import { bytes, compact, duration, list, nodeName, percent, regionTitle } from '../format.js';
import { Table, numeric } from '../table.js';
import { card, meter, nodeLabel, notice, status } from '../widgets.js';

/** @typedef {import('../balance.js').LoadMeasure} LoadMeasure */

const MAX_EXPLAINED = 3;
/** Keeps the bars of a small cluster narrow. */
const LEAST_BARS = 6;

/** @param {ClusterNode} node */
export function stateOf({ reachable, leaving, summary }) {
  if (!reachable) return 'unreachable';
  if (!summary) return 'no report';
  if (leaving) return 'leaving';
  if (summary.draining) return 'draining';
  if (summary.slow) return 'slow';
  if (summary.full) return 'disk full';
  return summary.trouble ? 'not ready' : 'live';
}

/** @param {ClusterNode} node */
function disk({ summary }) {
  const used = diskUsed(summary);
  return used == null ? null : meter(percent(used), used, used > DISK_WARNING ? 'warning' : 'info');
}

/** @type {TableOptions<ClusterNode>} */
export const NODES = {
  title: 'Nodes',
  empty: 'No node is known.',
  key: (node) => node.id,
  link: (node) => `#nodes/${node.id}`,
  group: (node) => regionTitle(node.locality),
  columns: [
    {
      title: 'Node',
      kind: 'main',
      value: (node) => node.id,
      cell: (node) => [nodeLabel(node.id), node.address, ' ', el('span', 'muted', node.locality)],
    },
    { title: 'Status', value: stateOf, cell: (node) => status(stateOf(node)) },
    numeric('Uptime', ({ summary }) => summary && now() - summary.started, duration),
    numeric('Replicas', ({ summary }) => summary?.replicas),
    numeric('Leases', ({ summary }) => summary?.leases),
    numeric('Requests/s', ({ summary }) => summary?.load?.requests),
    numeric('Statements/s', ({ summary }) => summary?.load?.statements),
    numeric('Data', ({ summary }) => summary?.bytes, bytes),
    numeric('CPU', ({ summary }) => (summary?.load ?? summary?.latest)?.cpu, percent),
    numeric('Memory', ({ summary }) => summary?.latest?.memory, bytes),
    { title: 'Disk', kind: 'number', value: ({ summary }) => diskUsed(summary), cell: disk },
  ],
};

/**
 * Puts the nodes that need attention first, so that they are on a long table's first page.
 * @param {Overview} overview
 */
export const byUrgency = ({ nodes }) =>
  nodes.toSorted((a, b) => Number(stateOf(a) === 'live') - Number(stateOf(b) === 'live'));

/** @type {[LoadMeasure, title: string, import('../format.js').Format][]} */
const LOADS = [
  ['requests', 'Requests/s', compact],
  ['statements', 'Statements/s', compact],
  ['cpu', 'CPU', percent],
  ['leases', 'Leases', compact],
];

/**
 * Draws one bar for each node, highest first, and a line at the mean.
 * @param {Overview} overview
 * @param {(typeof LOADS)[number]} load
 */
function bars(overview, [measure, title, format]) {
  const mean = meanOf(overview, measure);
  const all = overview.nodes
    .map(({ id, summary }) => ({ id, value: summary?.load?.[measure] ?? 0 }))
    .sort((a, b) => b.value - a.value);
  const top = all[0]?.value || 1;
  const width = Math.max(all.length, LEAST_BARS);
  const rects = all.map(({ id, value }, x) =>
    svg(
      'a',
      { href: `#nodes/${id}`, tabindex: -1 },
      svg('title', {}, `${nodeName(id)}: ${format(value)}`),
      svg('rect', {
        class: value > TOLERANCE * mean ? 'warning' : 'info',
        x: x + 0.1,
        y: 1 - value / top,
        width: 0.8,
        height: value / top,
      }),
    ),
  );
  const frame = { viewBox: `0 0 ${width} 1`, preserveAspectRatio: 'none', 'aria-hidden': 'true' };
  return el(
    'div',
    '',
    el('h3', '', title),
    svg(
      'svg',
      { class: 'bars', ...frame },
      rects,
      mean > 0 && svg('path', { class: 'cursor', d: `M0 ${1 - mean / top}h${width}` }),
    ),
    el(
      'small',
      '',
      `Highest ${format(all[0]?.value)} on ${nodeName(all[0]?.id)} · mean ${format(mean)}`,
    ),
  );
}

/** @param {Imbalance} imbalance */
export const explanation = ({ node, title, causes }) =>
  el(
    'div',
    { class: 'notice warning', 'data-key': node },
    el('a', { href: `#nodes/${node}` }, el('b', '', title)),
    causes.map((cause) => el('p', '', cause)),
  );

/** @param {Overview} overview */
function balance(overview) {
  const found = imbalances(overview);
  const others = found.slice(MAX_EXPLAINED).map(({ node }) => nodeName(node));
  return [
    found.slice(0, MAX_EXPLAINED).map(explanation),
    others.length > 0 && notice('warning', `Also above the mean: ${list(others)}.`),
    !found.length && notice('good', 'No busy node has much more than its share of the work.'),
    el(
      'div',
      'loads',
      LOADS.map((load) => bars(overview, load)),
    ),
  ];
}

/** @returns {View} */
export function nodes() {
  const [table, charts, load] = [new Table(NODES), new Charts(), el('div', 'details')];
  const section = card('Load', el('small', '', 'Last 30 seconds'), load);
  return {
    content: [section, table.element, charts.header(), charts.element],
    interval: 2000,
    refresh: () => charts.refresh(),
    showOverview(overview) {
      section.hidden = overview.nodes.length < 2;
      patch(load, balance(overview));
      table.update(byUrgency(overview));
    },
  };
}

import { now } from '../api.js';
import { Charts } from '../chart.js';
import { DISK_WARNING, diskUsed } from '../checks.js';
import { el } from '../dom.js';
import { bytes, dateTime, duration, latency, percent } from '../format.js';
import { Table, numeric } from '../table.js';
import { facts, meter, nodeLabel, notice, status } from '../widgets.js';

const PERIODS = { 'Last 5 minutes': 300, 'Last 15 minutes': 900, 'Last hour': 3600 };

/** @param {ClusterNode} node */
function stateOf({ reachable, leaving, summary }) {
  if (!reachable) return 'unreachable';
  if (!summary) return 'no report';
  if (leaving) return 'leaving';
  if (summary.draining) return 'draining';
  return summary.trouble ? 'not ready' : 'live';
}

/** @param {ClusterNode} node */
function disk({ summary }) {
  const used = diskUsed(summary);
  return used == null ? null : meter(percent(used), used, used > DISK_WARNING ? 'warning' : 'info');
}

/** @param {ClusterNode} node */
function details(node) {
  const { summary } = node;
  const trouble = summary?.trouble ?? node.error;
  const expiries = summary?.certificates.map(({ name, expires, renewed }) => [
    `${name === 'ca' ? 'CA' : 'Node'} certificate expires`,
    dateTime(expires) + (renewed ? ' (renewed automatically)' : ''),
  ]);
  return [
    trouble && notice('warning', trouble),
    facts({
      Node: nodeLabel(node.id),
      Status: status(stateOf(node)),
      'RPC address': node.address,
      Locality: node.locality || '–',
      Build: node.build,
      Started: dateTime(summary?.started),
      'Clock offset': latency(summary?.clockOffset),
      'Free disk space': `${bytes(summary?.disk?.free)} of ${bytes(summary?.disk?.total)}`,
      ...Object.fromEntries(expiries ?? []),
    }),
  ];
}

/** @type {TableOptions<ClusterNode>} */
export const NODES = {
  title: 'Nodes',
  empty: 'No node is known.',
  details,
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
    numeric('Requests/s', ({ summary }) => summary?.latest?.requests),
    numeric('Data', ({ summary }) => summary?.bytes, bytes),
    numeric('CPU', ({ summary }) => summary?.latest?.cpu, percent),
    numeric('Memory', ({ summary }) => summary?.latest?.memory, bytes),
    { title: 'Disk', kind: 'number', value: ({ summary }) => diskUsed(summary), cell: disk },
  ],
};

/** @returns {View} */
export function nodes() {
  const [table, charts] = [new Table(NODES), new Charts()];
  const options = Object.entries(PERIODS).map(([label, value]) => el('option', { value }, label));
  const period = el('select', { 'aria-label': 'Period' }, options);
  period.addEventListener('change', () => {
    charts.seconds = Number(period.value);
    // The next poll reports a failure.
    charts.refresh().catch(() => {});
  });
  return {
    content: [
      table.element,
      el('header', '', el('h2', '', 'Measurements'), period),
      charts.element,
    ],
    interval: 2000,
    refresh: () => charts.refresh(),
    showOverview: (overview) => table.update(overview.nodes),
  };
}

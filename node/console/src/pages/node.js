import { get } from '../api.js';
import { imbalanceOf } from '../balance.js';
import { Charts } from '../chart.js';
import { troubleOf } from '../checks.js';
import { el, patch } from '../dom.js';
import { bytes, count, dateTime, latency, nodeName } from '../format.js';
import { Table, numeric } from '../table.js';
import { card, facts, nodeLabel, notice, status } from '../widgets.js';
import { explanation, stateOf } from './nodes.js';
import { RANGES } from './ranges.js';

/** The lists change slowly and cost more than the charts. */
const LIST_SECONDS = 10;

/** @type {TableOptions<{id: number, locality: string, seconds?: number | null}>} */
const TRIPS = {
  title: 'Round trips',
  empty: 'No round trip was measured.',
  link: ({ id }) => `#nodes/${id}`,
  columns: [
    {
      title: 'To',
      kind: 'main',
      value: ({ id }) => id,
      cell: ({ id, locality }) => [nodeLabel(id), el('span', 'muted', locality)],
    },
    numeric(
      'Round trip',
      ({ seconds }) => seconds,
      (time) => (time == null ? 'no answer' : latency(time)),
    ),
  ],
};

/** @param {ClusterNode} node */
function details(node) {
  const { summary } = node;
  const trouble = (summary && troubleOf(summary)) ?? node.error;
  const expiries = summary?.certificates.map(({ name, expires, renewed }) => [
    `${name === 'ca' ? 'CA' : 'Node'} certificate expires`,
    dateTime(expires) + (renewed ? ' (renewed automatically)' : ''),
  ]);
  return [
    trouble && notice('warning', trouble),
    facts({
      Status: status(stateOf(node)),
      'RPC address': node.address,
      Locality: node.locality || '–',
      Build: node.build,
      Started: dateTime(summary?.started),
      'Clock offset': latency(summary?.clockOffset),
      'Replicas and leases': `${count(summary?.replicas)} and ${count(summary?.leases)}`,
      Data: bytes(summary?.bytes),
      'Free disk space': `${bytes(summary?.disk?.free)} of ${bytes(summary?.disk?.total)}`,
      ...Object.fromEntries(expiries ?? []),
    }),
  ];
}

/**
 * @param {string} name The node's ID.
 * @param {Api['viewer']} viewer
 * @returns {View}
 */
export function node(name, viewer) {
  const id = Number(name);
  const [finding, about] = [el('div'), el('div', 'details')];
  const [charts, trips] = [new Charts({ node: id }), new Table(TRIPS)];
  // Ranges show keys, which are user data.
  const ranges =
    viewer.superuser &&
    new Table({ ...RANGES, title: 'Ranges that it leads', empty: 'The node reports no ranges.' });
  let listed = -Infinity;

  async function refreshLists() {
    const query = `?node=${id}`;
    const [{ nodes, probes }, led] = await Promise.all([
      get('latency', query),
      ranges && get('ranges', query),
    ]);
    const { to } = probes[0];
    const others = nodes.filter((other) => to && other.id !== id);
    trips.update(others.map((other) => ({ ...other, seconds: to?.[other.id] })));
    if (ranges && led) ranges.update(led.ranges);
  }

  return {
    title: `Node ${nodeName(id)}`,
    content: [
      finding,
      card('Details', null, about),
      charts.header(),
      charts.element,
      ranges && ranges.element,
      trips.element,
    ],
    interval: 2000,
    async refresh() {
      await charts.refresh();
      if (performance.now() - listed < LIST_SECONDS * 1000) return;
      await refreshLists();
      listed = performance.now();
    },
    showOverview(overview) {
      const found = overview.nodes.find((other) => other.id === id);
      const imbalance = imbalanceOf(overview, id);
      patch(finding, imbalance && explanation(imbalance));
      patch(about, found && details(found));
    },
  };
}

import { get, isNotFound } from '../api.js';
import { imbalanceOf } from '../balance.js';
import { Charts } from '../chart.js';
import { troubleOf } from '../checks.js';
import { el, patch } from '../dom.js';
import { bytes, count, dateTime, latency, nodeName } from '../format.js';
import { Table, numeric } from '../table.js';
import { card, facts, nodeLabel, notice, status } from '../widgets.js';
import { explanation, stateOf } from './nodes.js';
import { RangeList } from './ranges.js';

/** The lists change slowly and cost more than the charts. */
const LIST_SECONDS = 10;

/** @type {TableOptions<{id: number, locality: string, seconds?: number | null}>} */
const TRIPS = {
  title: 'Round trips',
  empty: 'No round trip was measured.',
  key: ({ id }) => id,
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
      Replicas: count(summary?.replicas),
      Leases: count(summary?.leases),
      Data: bytes(summary?.bytes),
      'Free disk space': summary?.disk
        ? `${bytes(summary.disk.free)} of ${bytes(summary.disk.total)}`
        : '–',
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
  const ranges = viewer.superuser ? new RangeList(id) : null;
  const cards = el(
    'div',
    'stack',
    finding,
    card('Details', null, about),
    charts.header(),
    charts.element,
    ranges?.element,
    trips.element,
  );
  const absence = el('div');
  let listed = -Infinity;

  async function refreshLists() {
    const [{ nodes, probes }] = await Promise.all([
      get('latency', `?node=${id}`),
      ranges?.refresh(),
    ]);
    const { to } = probes[0];
    const others = nodes.filter((other) => to && other.id !== id);
    trips.update(others.map((other) => ({ ...other, seconds: to?.[other.id] })));
    listed = performance.now();
  }

  return {
    title: Number.isInteger(id) ? `Node ${nodeName(id)}` : 'Node',
    content: [absence, cards],
    interval: 2000,
    async refresh() {
      try {
        await charts.refresh();
        if (performance.now() - listed >= LIST_SECONDS * 1000) await refreshLists();
        cards.hidden = false;
      } catch (error) {
        if (!isNotFound(error)) throw error;
        cards.hidden = true;
      }
      patch(absence, cards.hidden && notice('warning', 'The cluster has no such node.'));
    },
    showOverview(overview) {
      const found = overview.nodes.find((other) => other.id === id);
      const imbalance = imbalanceOf(overview, id);
      patch(finding, imbalance && explanation(imbalance));
      patch(about, found && details(found));
      ranges?.showOverview(overview);
    },
  };
}

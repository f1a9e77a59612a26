import { get } from '../api.js';
import { el, patch } from '../dom.js';
import { latency, nodeName } from '../format.js';
import { median } from '../series.js';
import { Table } from '../table.js';
import { badge, nodeLabel, notice, omissions } from '../widgets.js';

/** A round trip is slow above both this multiple of the usual one and this many seconds more. */
const SLOW = { factor: 3, seconds: 0.005 };

/** @typedef {Api['latency']['nodes'][number]} Target */
/** @typedef {Api['latency']['probes'][number]} Probe */
/** @typedef {(probe: Probe, target: number) => Tone | null} Judge */

/**
 * Returns a function that compares a round trip with the median between the same two localities.
 * @param {Api['latency']} data
 * @returns {Judge}
 */
function judgeOf({ nodes, probes }) {
  const localities = new Map(nodes.map(({ id, locality }) => [id, locality]));
  /** @type {(from: number, to: number) => string} */
  const route = (from, to) => JSON.stringify([localities.get(from), localities.get(to)].sort());
  /** @type {Map<string, number[]>} */
  const routes = new Map();
  for (const { id: from, to } of probes) {
    for (const { id } of nodes) {
      const [key, seconds] = [route(from, id), to?.[id]];
      if (id !== from && seconds != null && !routes.get(key)?.push(seconds))
        routes.set(key, [seconds]);
    }
  }
  const usual = new Map([...routes].map(([key, all]) => [key, median(all)]));
  return ({ id: from, to }, id) => {
    const [seconds, normal] = [to?.[id], usual.get(route(from, id)) ?? 0];
    if (id === from || !to) return null;
    if (seconds == null) return 'critical';
    return seconds > Math.max(normal * SLOW.factor, normal + SLOW.seconds) ? 'warning' : null;
  };
}

/**
 * @param {Probe} probe
 * @param {Judge} judge
 * @returns {Column<Target>}
 */
function columnOf(probe, judge) {
  /** @param {Target} target */
  const value = ({ id }) => (id === probe.id ? null : probe.to?.[id]);
  return {
    title: `From ${nodeName(probe.id)}`,
    kind: 'number',
    value,
    cell(target) {
      const [tone, text] = [judge(probe, target.id), latency(value(target))];
      return tone ? badge(tone, tone === 'critical' ? 'no answer' : text) : text;
    },
  };
}

/** @type {Column<Target>} */
const TARGET = {
  title: 'To',
  kind: 'main',
  value: ({ id, locality }) => `${nodeName(id)} ${locality}`,
  cell: ({ id, locality }) => [nodeLabel(id), el('span', 'muted', locality)],
};

/** @returns {View} */
export function roundTrips() {
  /** @type {TableOptions<Target>} */
  const options = {
    title: 'Round trips',
    empty: 'The cluster has one node.',
    key: ({ id }) => id,
    filter: true,
    link: ({ id }) => `#nodes/${id}`,
    columns: [TARGET],
  };
  const [notices, table] = [el('div', 'stack'), new Table(options)];
  return {
    content: [notices, table.element],
    interval: 10_000,
    async refresh() {
      const data = await get('latency');
      const { nodes, probes } = data;
      const missing = probes.filter(({ to }) => !to).map(({ id }) => id);
      const part = `${probes.length} of ${nodes.length} nodes measure here. Each node's page has its own round trips.`;
      patch(
        notices,
        omissions({ missing, total: 0 }, 0),
        probes.length < nodes.length && notice('info', part),
      );
      const judge = judgeOf(data);
      const answered = probes.filter(({ to }) => to);
      options.columns = [TARGET, ...answered.map((probe) => columnOf(probe, judge))];
      /** @param {Target} target */
      const marks = ({ id }) => answered.filter((probe) => judge(probe, id)).length;
      table.update(nodes.length > 1 ? nodes.sort((a, b) => marks(b) - marks(a)) : []);
    },
  };
}

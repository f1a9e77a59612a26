import { get } from '../api.js';
import { latency, nodeName } from '../format.js';
import { Table, numeric } from '../table.js';

/** @type {TableOptions<{from: number, to: number, seconds?: number | null}>} */
const TRIPS = {
  title: 'Round trips',
  empty: 'The cluster has one node.',
  filter: true,
  columns: [
    { title: 'From', value: (row) => nodeName(row.from) },
    { title: 'To', kind: 'main', value: (row) => nodeName(row.to) },
    numeric('Round trip', (row) => row.seconds, latency),
  ],
};

/** @returns {View} */
export function roundTrips() {
  const table = new Table(TRIPS);
  return {
    content: table.element,
    interval: 10_000,
    async refresh() {
      const { nodes } = await get('latency');
      const pairs = nodes.flatMap((from) =>
        nodes.map(({ id }) => ({ from: from.id, to: id, seconds: from.to?.[id] })),
      );
      table.update(pairs.filter(({ from, to }) => from !== to));
    },
  };
}

import { get } from '../api.js';
import { el, patch } from '../dom.js';
import { bytes, compact, nodeName } from '../format.js';
import { HeatMap } from '../heat-map.js';
import { Table, numeric } from '../table.js';
import { nodeLabel, notice, omissions, status } from '../widgets.js';

/** @type {TableOptions<RangeRow>} */
export const RANGES = {
  title: 'Ranges',
  empty: 'No node has reported its ranges.',
  filter: true,
  columns: [
    { title: 'Range', value: (range) => range.id, cell: (range) => el('b', '', `r${range.id}`) },
    {
      title: 'Contents',
      kind: 'main',
      value: (range) => range.tables.join(' '),
      cell: ({ tables, start }) => [
        el('code', '', tables.join(', ')),
        start && el('small', '', `from ${start}`),
      ],
    },
    { title: 'Status', value: (range) => range.health, cell: (range) => status(range.health) },
    {
      title: 'Lease',
      value: (range) => range.leaseholder,
      cell: (range) => range.leaseholder && nodeLabel(range.leaseholder),
    },
    {
      title: 'Replicas',
      value: (range) =>
        [...range.replicas]
          .sort((a, b) => a - b)
          .map(nodeName)
          .join(' '),
    },
    numeric('Size', (range) => range.bytes, bytes),
    numeric('Requests/s', (range) => range.rate, compact),
  ],
};

/** @returns {View} */
export function ranges() {
  const [notices, heatMap, table] = [el('div', 'stack'), new HeatMap(), new Table(RANGES)];
  return {
    content: [notices, heatMap.element, table.element],
    interval: 5000,
    async refresh() {
      const data = await get('ranges');
      const names =
        data.problem &&
        notice('warning', `Table names may be missing or out of date: ${data.problem}`);
      patch(notices, omissions(data, data.ranges.length), names);
      heatMap.update(data.heat);
      table.update(data.ranges);
    },
  };
}

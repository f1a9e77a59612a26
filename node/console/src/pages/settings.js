import { get } from '../api.js';
import { el } from '../dom.js';
import { Table } from '../table.js';
import { badge } from '../widgets.js';

/** @type {TableOptions<Setting>} */
const SETTINGS = {
  title: 'Cluster settings',
  empty: 'There are no settings.',
  key: (row) => row.name,
  filter: true,
  columns: [
    {
      title: 'Setting',
      kind: 'main',
      value: (row) => `${row.name} ${row.description}`,
      cell: (row) => [el('code', '', row.name), el('small', '', row.description)],
    },
    { title: 'Value', value: (row) => row.value, cell: (row) => el('b', '', row.value) },
    { title: 'Default', value: (row) => row.default },
    { title: 'Type', value: (row) => row.kind },
    {
      title: 'Source',
      value: (row) => row.source,
      cell: (row) => badge(row.source === 'default' ? 'neutral' : 'info', row.source),
    },
  ],
};

/** @returns {View} */
export function settings() {
  const table = new Table(SETTINGS);
  return {
    content: table.element,
    interval: 2000,
    async refresh() {
      const data = await get('settings');
      table.update(
        data.settings.sort(
          (a, b) => Number(a.source === 'default') - Number(b.source === 'default'),
        ),
      );
    },
  };
}

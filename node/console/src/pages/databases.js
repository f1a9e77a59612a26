import { get } from '../api.js';
import { el, patch } from '../dom.js';
import { bytes, compact, nodeName, percent } from '../format.js';
import { Table, numeric } from '../table.js';
import { notice, omissions } from '../widgets.js';

/** @param {TableRow} table */
export const tableName = ({ database, schema, name }) =>
  schema === 'public' ? `${database}.${name}` : `${database}.${schema}.${name}`;

/** @param {string | null} problem */
export const catalogNotice = (problem) =>
  problem && notice('warning', `Tables may be missing or out of date: ${problem}`);

/** @type {TableOptions<DatabaseRow>} */
const DATABASES = {
  title: 'Databases',
  empty: 'The list of databases has not been read.',
  columns: [
    {
      title: 'Database',
      kind: 'main',
      value: (row) => row.name,
      cell: (row) => el('code', '', row.name),
    },
    numeric('Tables', (row) => row.tables),
    numeric('Size', (row) => row.bytes, bytes),
    numeric('Requests/s', (row) => row.rate, compact),
  ],
};

/** @type {TableOptions<TableRow>} */
const TABLES = {
  title: 'Tables',
  empty: 'No table is known.',
  filter: true,
  link: (row) => `#databases/${row.id}`,
  columns: [
    {
      title: 'Table',
      kind: 'main',
      value: tableName,
      cell: (row) => [el('code', '', tableName(row)), row.sequence && el('small', '', 'sequence')],
    },
    numeric('Rows', (row) => row.rows, compact),
    numeric('Size', (row) => row.bytes, bytes),
    numeric('Ranges', (row) => row.ranges),
    numeric('Requests/s', (row) => row.rate, compact),
    {
      title: 'Busiest node',
      kind: 'number',
      value: ({ busiest }) => busiest?.share,
      cell: ({ busiest }) => busiest && `${percent(busiest.share)} on ${nodeName(busiest.node)}`,
    },
  ],
};

/** @returns {View} */
export function databases() {
  const [notices, all, tables] = [el('div', 'stack'), new Table(DATABASES), new Table(TABLES)];
  return {
    content: [notices, all.element, tables.element],
    interval: 5000,
    async refresh() {
      const data = await get('databases');
      patch(notices, omissions(data, data.tables.length), catalogNotice(data.problem));
      if (!data.loaded && !data.problem) return;
      all.update(data.databases.sort((a, b) => b.rate - a.rate || b.tables - a.tables));
      tables.update(data.tables);
    },
  };
}

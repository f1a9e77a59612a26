import { get } from '../api.js';
import { el, patch } from '../dom.js';
import { bytes, compact, estimated, latency, nodeName, percent } from '../format.js';
import { Table, numeric } from '../table.js';
import { notice, omissions } from '../widgets.js';

/** @param {TableRow} table */
export const tableName = ({ database, schema, name }) =>
  schema === 'public' ? `${database}.${name}` : `${database}.${schema}.${name}`;

/** @param {string | null} problem */
export const catalogNotice = (problem) =>
  problem && notice('warning', `Tables may be missing or out of date: ${problem}`);

/** Like SQL's size functions, a size can include old versions. */
export const size = estimated(bytes);

/** @type {TableOptions<DatabaseRow>} */
const DATABASES = {
  title: 'Databases',
  empty: 'The cluster has no database.',
  key: (row) => row.name,
  columns: [
    {
      title: 'Database',
      kind: 'main',
      value: (row) => row.name,
      cell: (row) => el('code', '', row.name),
    },
    numeric('Tables', (row) => row.tables),
    numeric('Size', (row) => row.bytes, size),
    numeric('Requests/s', (row) => row.rate, compact),
  ],
};

/** @type {TableOptions<TableRow>} */
const TABLES = {
  title: 'Tables',
  empty: 'No database has tables.',
  key: (row) => row.id,
  filter: true,
  link: (row) => `#databases/${row.id}`,
  columns: [
    {
      title: 'Table',
      kind: 'main',
      value: tableName,
      cell: (row) => [el('code', '', tableName(row)), row.sequence && el('small', '', 'sequence')],
    },
    numeric('Rows', (row) => row.rows, estimated(compact)),
    numeric('Size', (row) => row.bytes, size),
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

/** @type {TableOptions<TenantRow>} */
const TENANTS = {
  title: 'Busiest tenants',
  empty: 'No tenant has been used.',
  key: (row) => JSON.stringify([row.database, row.tenant]),
  columns: [
    {
      title: 'Tenant',
      kind: 'main',
      value: (row) => row.tenant,
      cell: (row) => [
        el('code', '', row.tenant ?? 'NULL'),
        row.isolated && el('small', '', 'isolated'),
      ],
    },
    { title: 'Database', value: (row) => row.database },
    numeric('Statements', (row) => row.statements, compact),
    numeric('CPU time', (row) => row.cpu, latency),
    numeric('Shard', (row) => row.shard),
    numeric('Size of the shard or isolated tenant', (row) => row.bytes, size),
    numeric('Node', (row) => row.node, nodeName),
  ],
};

/** @returns {View} */
export function databases() {
  const [notices, all] = [el('div', 'stack'), new Table(DATABASES)];
  const tenants = new Table(TENANTS);
  tenants.element.hidden = true;
  // The next poll reports a failure.
  const tables = new Table({ ...TABLES, onFilter: () => refresh().catch(() => {}) });

  async function refresh() {
    const { filter } = tables;
    const data = await get('databases', `?filter=${encodeURIComponent(filter)}`);
    if (filter !== tables.filter) return;
    patch(notices, omissions(data, data.tables.length), catalogNotice(data.problem));
    data.databases.sort((a, b) => b.rate - a.rate || b.tables - a.tables);
    all.update(data.loaded ? data.databases : null, data.problem);
    tenants.element.hidden = !data.tenants?.length;
    tenants.update(data.tenants ?? []);
    tables.update(data.loaded ? data.tables : null, data.problem);
  }

  const content = [notices, all.element, tenants.element, tables.element];
  return { content, interval: 5000, refresh };
}

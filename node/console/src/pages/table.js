import { get } from '../api.js';
import { el, patch } from '../dom.js';
import { bytes, compact, count } from '../format.js';
import { Table, numeric } from '../table.js';
import { facts, meter, nodeLabel, notice, omissions } from '../widgets.js';
import { catalogNotice, tableName } from './databases.js';

/** @param {string} text */
const code = (text) => el('code', '', text);

/** @type {TableOptions<TableDetails['nodes'][number] & {share: number}>} */
const NODES = {
  title: 'Placement',
  empty: 'No node has reported its ranges.',
  link: ({ id }) => `#nodes/${id}`,
  columns: [
    { title: 'Node', kind: 'main', value: ({ id }) => id, cell: ({ id }) => nodeLabel(id) },
    numeric('Replicas', (row) => row.replicas),
    numeric('Leases', (row) => row.leases),
    {
      title: 'Requests/s',
      kind: 'number',
      value: (row) => row.rate,
      cell: (row) => meter(compact(row.rate), row.share),
    },
  ],
};

/** @type {TableOptions<TableDetails['columns'][number]>} */
const COLUMNS = {
  title: 'Columns',
  empty: 'The table has no columns.',
  columns: [
    { title: 'Column', kind: 'main', value: (row) => row.name, cell: (row) => code(row.name) },
    { title: 'Type', value: (row) => row.type, cell: (row) => code(row.type) },
    { title: 'Nulls', value: (row) => (row.required ? 'not allowed' : 'allowed') },
  ],
};

/** @param {TableDetails['indexes'][number]} index */
function kindOf({ primary, unique, buckets }) {
  const kind = primary ? 'primary key' : unique ? 'unique' : 'index';
  return buckets > 1 ? `${kind}, in ${buckets} hash buckets` : kind;
}

/** @type {TableOptions<TableDetails['indexes'][number]>} */
const INDEXES = {
  title: 'Indexes',
  empty: 'The table has no index.',
  columns: [
    {
      title: 'Index',
      kind: 'main',
      value: (row) => row.name,
      cell: (row) => code(`${row.name} (${row.key.join(', ')})`),
    },
    { title: 'Kind', value: kindOf },
  ],
};

/**
 * @param {string} id
 * @returns {View}
 */
export function table(id) {
  const [notices, summary] = [el('div', 'stack'), el('div', 'stack')];
  const [nodes, columns, indexes] = [new Table(NODES), new Table(COLUMNS), new Table(INDEXES)];
  return {
    title: 'Table',
    content: [notices, summary, nodes.element, columns.element, indexes.element],
    interval: 5000,
    async refresh() {
      const data = await get('table', `?id=${encodeURIComponent(id)}`);
      const found = data.table;
      patch(
        notices,
        omissions({ ...data, total: 0 }, 0),
        catalogNotice(data.problem),
        data.loaded && !found && notice('warning', 'This table does not exist.'),
        found?.shared &&
          notice('info', 'Other tables share a range with this one, so its size is an estimate.'),
      );
      if (!found) return;
      const totals = facts({
        Rows: compact(found.rows),
        Size: bytes(found.bytes),
        Ranges: count(found.ranges),
        'Requests/s': compact(found.rate),
      });
      patch(summary, el('h2', 'name', tableName(found)), el('div', 'card summary', totals));
      const placed = found.nodes.map((node) => ({ ...node, share: node.rate / found.rate }));
      nodes.update(placed.sort((a, b) => b.rate - a.rate));
      columns.update(found.columns);
      indexes.update(found.indexes);
    },
  };
}

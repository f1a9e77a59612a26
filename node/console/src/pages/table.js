import { get } from '../api.js';
import { el, patch } from '../dom.js';
import { compact, count, estimated } from '../format.js';
import { Table, numeric } from '../table.js';
import { facts, meter, nodeLabel, notice, omissions, status } from '../widgets.js';
import { catalogNotice, size, tableName } from './databases.js';
import { stateOf } from './nodes.js';

/** @param {string} text */
const code = (text) => el('code', '', text);

/** @type {TableOptions<TableDetails['nodes'][number] & {share: number, state?: string}>} */
const NODES = {
  title: 'Placement',
  empty: 'No node has reported its ranges.',
  key: ({ id }) => id,
  link: ({ id }) => `#nodes/${id}`,
  columns: [
    { title: 'Node', kind: 'main', value: ({ id }) => id, cell: ({ id }) => nodeLabel(id) },
    { title: 'Status', value: ({ state }) => state, cell: ({ state }) => state && status(state) },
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
  key: (row) => row.name,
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
  key: (row) => row.name,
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
  const cards = el('div', 'stack', summary, nodes.element, columns.element, indexes.element);
  /** @type {TableDetails | null} */
  let found = null;
  /** @type {Map<number, string>} */
  let states = new Map();

  function showPlacement() {
    const rate = found?.rate ?? 0;
    const placed = found?.nodes.map((node) => ({
      ...node,
      share: node.rate / rate,
      state: states.get(node.id),
    }));
    nodes.update(placed?.sort((a, b) => b.rate - a.rate) ?? null);
  }

  return {
    title: 'Table',
    content: [notices, cards],
    interval: 5000,
    async refresh() {
      const data = await get('table', `?id=${encodeURIComponent(id)}`);
      found = data.table;
      patch(
        notices,
        found && omissions({ ...data, total: 0 }, 0),
        catalogNotice(data.problem),
        data.loaded && !found && notice('warning', 'This table does not exist.'),
      );
      cards.hidden = !found && (data.loaded || data.problem !== null);
      if (!found) return;
      const totals = facts({
        Rows: estimated(compact)(found.rows),
        Size: size(found.bytes),
        Ranges: [count(found.ranges), found.shared && el('small', '', 'shared with other tables')],
        'Requests/s': compact(found.rate),
      });
      patch(summary, el('h2', 'name', tableName(found)), el('div', 'card summary', totals));
      showPlacement();
      columns.update(found.columns);
      indexes.update(found.indexes);
    },
    showOverview(overview) {
      states = new Map(overview.nodes.map((node) => [node.id, stateOf(node)]));
      showPlacement();
    },
  };
}

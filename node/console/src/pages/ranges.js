import { get } from '../api.js';
import { el, patch } from '../dom.js';
import { bytes, compact, count, nodeName } from '../format.js';
import { HeatMap } from '../heat-map.js';
import { Table, numeric } from '../table.js';
import { nodeState, notice, omissions, status, unreachable } from '../widgets.js';

/**
 * Returns the columns of a list of ranges.
 * @param {() => Set<number>} down Returns the unreachable nodes.
 * @returns {Column<RangeRow>[]}
 */
const columnsOf = (down) => [
  { title: 'Range', value: (range) => range.id, cell: (range) => el('b', '', `r${range.id}`) },
  {
    title: 'Contents',
    kind: 'main',
    value: (range) => range.tables.join(' '),
    cell: ({ tables, moreTables, start }) => [
      el('code', '', tables.join(', '), moreTables > 0 && ` and ${count(moreTables)} more`),
      start && el('small', '', `from ${start}`),
    ],
  },
  { title: 'Status', value: (range) => range.health, cell: (range) => status(range.health) },
  {
    title: 'Lease',
    value: (range) => range.leaseholder,
    cell: (range) => range.leaseholder && nodeState(range.leaseholder, down()),
  },
  {
    title: 'Replicas',
    value: (range) => sorted(range.replicas).map(nodeName).join(' '),
    cell: (range) =>
      sorted(range.replicas).map((id) => [
        down().has(id) ? nodeState(id, down()) : nodeName(id),
        ' ',
      ]),
  },
  numeric('Size', (range) => range.bytes, bytes),
  numeric('Requests/s', (range) => range.rate, compact),
];

/** @param {number[]} ids */
const sorted = (ids) => ids.toSorted((a, b) => a - b);

/** The ranges of the cluster, or those that one node leads. */
export class RangeList {
  /** @type {Set<number>} */
  #down = new Set();
  #table;
  #query;

  /** @param {number} [node] */
  constructor(node) {
    this.#query = node === undefined ? '' : `&node=${node}`;
    this.#table = new Table({
      title: node === undefined ? 'Ranges' : 'Ranges that it leads',
      empty:
        node === undefined ? 'No node has reported its ranges.' : 'The node reports no ranges.',
      key: (range) => range.id,
      filter: true,
      // A range names only some of its tables. The next poll reports a failure.
      onFilter: () => this.refresh().catch(() => {}),
      columns: columnsOf(() => this.#down),
    });
    this.element = this.#table.element;
  }

  /** @returns {Promise<Api['ranges']>} */
  async refresh() {
    const { filter } = this.#table;
    const data = await get('ranges', `?filter=${encodeURIComponent(filter)}${this.#query}`);
    if (filter === this.#table.filter) this.#table.update(data.ranges);
    return data;
  }

  /** @param {Overview} overview */
  showOverview(overview) {
    this.#down = unreachable(overview);
  }
}

/** @returns {View} */
export function ranges() {
  const [notices, heatMap, list] = [el('div', 'stack'), new HeatMap(), new RangeList()];
  return {
    content: [notices, heatMap.element, list.element],
    interval: 5000,
    async refresh() {
      const data = await list.refresh();
      const names =
        data.problem &&
        notice('warning', `Table names may be missing or out of date: ${data.problem}`);
      patch(notices, omissions(data, data.ranges.length), names);
      heatMap.update(data.heat);
    },
    showOverview: (overview) => list.showOverview(overview),
  };
}

import { Charts } from '../chart.js';
import { checks } from '../checks.js';
import { el, patch } from '../dom.js';
import { Table } from '../table.js';
import { icon } from '../widgets.js';
import { NODES, byUrgency } from './nodes.js';

/** @param {Check} check */
function tile({ title, tone, value, detail, page }) {
  const mark = el('span', { class: 'mark', role: 'img', 'aria-label': tone }, icon(tone));
  const text = el('div', '', el('h2', '', title), el('strong', '', value), el('small', '', detail));
  return el('a', { class: `card check ${tone}`, href: `#${page}`, 'data-key': title }, mark, text);
}

/** @returns {View} */
export function overview() {
  const [tiles, charts, table] = [
    el('div', 'checks'),
    new Charts({ measures: ['statements', 'p99'] }),
    new Table(NODES),
  ];
  return {
    content: [tiles, charts.element, table.element],
    interval: 2000,
    refresh: () => charts.refresh(),
    showOverview(data) {
      patch(tiles, checks(data).map(tile));
      table.update(byUrgency(data));
    },
  };
}

// A table with sorting, filtering and paging. On a phone, each row becomes a block.

import { el, patch } from './dom.js';
import { count } from './format.js';
import { card, openDetails } from './widgets.js';

const PAGE_ROWS = 50;

/**
 * @param {unknown} a
 * @param {unknown} b
 */
function compare(a, b) {
  if (a == null || b == null) return Number(b == null) - Number(a == null);
  return typeof a === 'number'
    ? a - Number(b)
    : String(a).localeCompare(String(b), 'en', { numeric: true });
}

/** @template Row */
export class Table {
  /** @type {Row[] | null} */
  #rows = null;
  /** @type {Row[]} */
  #shown = [];
  #limit = PAGE_ROWS;
  #sort = { column: -1, descending: false };
  #body = el('div', 'table');
  #filter = el('input', { type: 'search', placeholder: 'Filter', 'aria-label': 'Filter' });
  #options;

  /** @param {TableOptions<Row>} options */
  constructor(options) {
    this.#options = options;
    this.element = card(options.title, options.filter && this.#filter, this.#body);
    this.#filter.addEventListener('input', () => this.#draw());
    this.#body.addEventListener('click', ({ target }) => {
      if (!(target instanceof Element)) return;
      // A click anywhere in a row opens its details or its page, unless it ends a text selection.
      const row = getSelection()?.toString() ? null : target.closest('tbody tr');
      const button = target.closest('button') ?? row?.querySelector('button');
      if (button) this.#press(button.name, Number(button.value));
      else if (!target.closest('a')) row?.querySelector('a')?.click();
    });
    this.#draw();
  }

  /** @param {Row[] | null} rows Null while the rows are unknown. */
  update(rows) {
    this.#rows = rows;
    this.#draw();
  }

  /**
   * @param {string} action
   * @param {number} index
   */
  #press(action, index) {
    const { columns, details } = this.#options;
    if (action === 'details') {
      openDetails(this.element, details?.(this.#shown[index]));
    } else if (action === 'more') {
      this.#limit += PAGE_ROWS;
    } else {
      const descending =
        this.#sort.column === index ? !this.#sort.descending : columns[index].kind === 'number';
      this.#sort = { column: index, descending };
    }
    this.#draw();
  }

  #draw() {
    const { columns, empty, group } = this.#options;
    if (!this.#rows) return patch(this.#body, el('p', 'empty loading', 'Loading…'));
    const text = this.#filter.value.trim().toLowerCase();
    const rows = this.#rows.filter((row) =>
      columns
        .map(({ value }) => value(row))
        .join(' ')
        .toLowerCase()
        .includes(text),
    );
    if (!rows.length)
      return patch(this.#body, el('p', 'empty', text ? 'Nothing matches the filter.' : empty));

    const key = columns[this.#sort.column]?.value;
    if (key) rows.sort((a, b) => compare(key(a), key(b)) * (this.#sort.descending ? -1 : 1));
    this.#shown = rows.slice(0, this.#limit);
    if (group) this.#shown.sort((a, b) => compare(group(a), group(b)));
    const hidden = rows.length - this.#shown.length;
    const head = el(
      'thead',
      '',
      el(
        'tr',
        '',
        columns.map((column, index) => this.#heading(column, index)),
      ),
    );
    patch(
      this.#body,
      el(
        'table',
        '',
        head,
        el(
          'tbody',
          '',
          this.#shown.map((row, index) => [this.#groupHeading(index), this.#row(row, index)]),
        ),
      ),
      hidden > 0 &&
        el('button', { class: 'more', name: 'more' }, `Show more (${count(hidden)} left)`),
    );
  }

  /**
   * @param {Column<Row>} column
   * @param {number} index
   */
  #heading({ title, kind }, index) {
    const direction = this.#sort.descending ? 'descending' : 'ascending';
    const attributes = {
      class: kind ?? '',
      'aria-sort': this.#sort.column === index ? direction : 'none',
    };
    return el('th', attributes, el('button', { name: 'sort', value: index }, title));
  }

  /**
   * Returns the heading above a row, if it is the first of its group.
   * @param {number} index
   */
  #groupHeading(index) {
    const { columns, group } = this.#options;
    const title = group?.(this.#shown[index]);
    if (!title || (index > 0 && title === group?.(this.#shown[index - 1]))) return null;
    return el('tr', 'group', el('th', { colspan: columns.length }, title));
  }

  /**
   * @param {Row} row
   * @param {number} index
   */
  #row(row, index) {
    const { columns, details, link } = this.#options;
    const cells = columns.map(({ title, kind, value, cell = value }) => {
      let content = cell(row) ?? '–';
      if (kind === 'main' && link) content = el('a', { href: link(row) }, content);
      if (kind === 'main' && details)
        content = el('button', { name: 'details', value: index }, content);
      return el('td', { class: kind ?? '', 'data-label': title }, content);
    });
    return el('tr', '', cells);
  }
}

/**
 * Defines a column of formatted numbers.
 * @template Row
 * @param {string} title
 * @param {(row: Row) => number | null | undefined} value
 * @returns {Column<Row>}
 */
export const numeric = (title, value, format = count) => ({
  title,
  value,
  kind: 'number',
  cell: (row) => format(value(row)),
});

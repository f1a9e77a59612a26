// A table with sorting, filtering and paging. On a phone, each row becomes a block.

import { el, patch } from './dom.js';
import { count } from './format.js';
import { card } from './widgets.js';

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

/**
 * Returns the text by which the filter finds a cell: all that it shows, and its value unless that is
 * a raw number.
 * @template Row
 * @param {Column<Row>} column
 * @param {Row} row
 */
function textOf({ value, cell = value }, row) {
  const raw = value(row);
  return `${typeof raw === 'string' ? raw : ''} ${el('div', '', cell(row)).textContent}`;
}

/** @template Row */
export class Table {
  /** @type {Row[] | null} */
  #rows = null;
  /** @type {Row[]} */
  #shown = [];
  /** What the table says while its rows are unknown. */
  #placeholder = 'Loading…';
  #limit = PAGE_ROWS;
  #sort = { column: -1, descending: false };
  #body = el('div', 'table');
  #filter = el('input', { type: 'search', placeholder: 'Filter', 'aria-label': 'Filter' });
  #options;

  /** @param {TableOptions<Row>} options */
  constructor(options) {
    this.#options = options;
    this.element = card(options.title, options.filter && this.#filter, this.#body);
    const saved = history.state?.[options.title];
    if (saved) [this.#filter.value, this.#sort, this.#limit] = saved;
    this.#filter.addEventListener('input', () => {
      this.#save();
      this.#draw();
      options.onFilter?.();
    });
    this.#body.addEventListener('click', ({ target }) => {
      if (!(target instanceof Element)) return;
      // A click anywhere in a row opens its details or its page, unless it ends a text selection.
      const row = getSelection()?.toString() ? null : target.closest('tbody tr');
      const inCell = row && target.closest('td')?.querySelector('button');
      const button = target.closest('button') ?? inCell ?? row?.querySelector('button');
      if (button) this.#press(button);
      else if (!target.closest('a')) row?.querySelector('a')?.click();
    });
    this.#draw();
  }

  /** The filter's text in lower case. */
  get filter() {
    return this.#filter.value.trim().toLowerCase();
  }

  /**
   * @param {Row[] | null} rows Null while the rows are unknown.
   * @param {string | null} [problem] Why they cannot be read.
   */
  update(rows, problem) {
    this.#rows = rows;
    this.#placeholder = problem ? 'Not available.' : 'Loading…';
    this.#draw();
  }

  /** Keeps the visitor's choices in the browser's history, so that going back restores them. */
  #save() {
    const choices = [this.#filter.value, this.#sort, this.#limit];
    history.replaceState({ ...history.state, [this.#options.title]: choices }, '');
  }

  /** @param {HTMLButtonElement} button */
  #press(button) {
    const index = Number(button.value);
    const column = this.#options.columns[index];
    if (button.name === 'open') {
      // A dialog returns the focus to the element that had it.
      button.focus();
      return column.open?.(this.#shown[Number(button.dataset.row)]);
    }
    if (button.name === 'more') {
      this.#limit += PAGE_ROWS;
    } else {
      const descending =
        this.#sort.column === index ? !this.#sort.descending : column.kind === 'number';
      this.#sort = { column: index, descending };
    }
    this.#save();
    this.#draw();
  }

  #draw() {
    const { columns, empty, group } = this.#options;
    if (!this.#rows) return patch(this.#body, el('p', 'empty loading', this.#placeholder));
    const text = this.filter;
    const rows = this.#rows.filter(
      (row) =>
        !text ||
        columns
          .map((column) => textOf(column, row))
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
    return el(
      'tr',
      { class: 'group', 'data-key': `group ${title}` },
      el('th', { colspan: columns.length }, title),
    );
  }

  /**
   * @param {Row} row
   * @param {number} index
   */
  #row(row, index) {
    const { columns, key, link } = this.#options;
    const cells = columns.map(({ title, kind, value, cell = value, open, opens }, at) => {
      let content = cell(row) ?? '–';
      if (kind === 'main' && link) content = el('a', { href: link(row) }, content);
      if (open && opens?.(row) !== false)
        content = el('button', { name: 'open', value: at, 'data-row': index }, content);
      return el('td', { class: kind ?? '', 'data-label': title }, content);
    });
    return el('tr', { 'data-key': key(row) }, cells);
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

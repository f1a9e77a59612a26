// A modal dialog that shows one row, and follows it while the page refreshes.

import { el, patch } from './dom.js';
import { card, notice } from './widgets.js';

/** @template Row */
export class Details {
  #close = el('button', 'button', 'Close');
  #body = el('div', 'details');
  element = el('dialog', { 'aria-label': 'Details' }, card('Details', this.#close, this.#body));
  /** @type {{row: Row, view: DetailsView<Row>, notices: Element} | undefined} */
  #shown;
  #options;

  /** @param {DetailsOptions<Row>} options */
  constructor(options) {
    this.#options = options;
    this.element.addEventListener('click', ({ target }) => {
      if (target === this.element || target === this.#close) this.element.close();
    });
  }

  /** @param {Row} row */
  open(row) {
    const [view, notices] = [this.#options.create(row), el('div', { role: 'status' })];
    // The dialog covers the page's own warning.
    const outdated = el('p', 'notice critical outdated', 'This data is out of date.');
    this.#shown = { row, view, notices };
    this.#body.replaceChildren(outdated, notices, el('div', 'parts', view.content));
    this.element.showModal();
    view.show(row, false);
  }

  /** @param {Row[]} rows All current rows. */
  update(rows) {
    if (!this.#shown || !this.element.open) return;
    const { key, gone } = this.#options;
    const wanted = key(this.#shown.row);
    const found = rows.find((row) => key(row) === wanted);
    this.#shown.row = found ?? this.#shown.row;
    patch(this.#shown.notices, !found && notice('neutral', gone));
    this.#shown.view.show(this.#shown.row, !found);
  }
}

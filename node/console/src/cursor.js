// Lets the keyboard move a cursor over a chart.

/** @type {Record<string, [columns: number, rows: number]>} */
const MOVES = {
  ArrowLeft: [-1, 0],
  ArrowRight: [1, 0],
  ArrowUp: [0, -1],
  ArrowDown: [0, 1],
  PageUp: [10, 0],
  PageDown: [-10, 0],
  Home: [-Infinity, 0],
  End: [Infinity, 0],
};

/**
 * @param {number} value
 * @param {number} max
 */
export const clamp = (value, max) => Math.max(0, Math.min(max, value));

/**
 * Makes `element` a tab stop. Focusing it is a move by zero.
 * @param {Element} element
 * @param {(columns: number, rows: number) => void} move
 * @param {() => void} leave
 */
export function followKeys(element, move, leave) {
  element.setAttribute('tabindex', '0');
  element.addEventListener('focus', () => move(0, 0));
  element.addEventListener('blur', leave);
  element.addEventListener('keydown', (event) => {
    // With a modifier, an arrow belongs to the browser.
    if (!(event instanceof KeyboardEvent) || event.altKey || event.metaKey || !MOVES[event.key])
      return;
    event.preventDefault();
    move(...MOVES[event.key]);
  });
}

/**
 * Tells a screen reader what lies under a chart's cursor.
 * @param {Element} plot
 * @param {number} fraction The cursor's position on the time axis.
 * @param {string} text
 */
export function announce(plot, fraction, text) {
  plot.setAttribute('aria-valuenow', String(Math.round(100 * fraction)));
  plot.setAttribute('aria-valuetext', text);
}

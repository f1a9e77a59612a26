// Builds and updates elements. Data reaches the page only as `textContent`, never as markup.

/** @typedef {Record<string, string | number>} Attributes */

/**
 * @param {Content} content
 * @returns {Node[]}
 */
function toNodes(content) {
  if (content == null || content === false || content === '') return [];
  if (Array.isArray(content)) return content.flatMap(toNodes);
  if (content instanceof Node) return [content];
  const text = new Text();
  text.textContent = String(content);
  return [text];
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Content} content
 */
function fill(element, attributes, content) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...toNodes(content));
  return element;
}

/**
 * Creates an HTML element.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string | Attributes} attributes A string is the class.
 * @param {Content[]} content
 */
export function el(tag, attributes = '', ...content) {
  const all = typeof attributes === 'string' ? { class: attributes } : attributes;
  return fill(document.createElement(tag), all, content);
}

/**
 * Creates an SVG element.
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {Content[]} content
 */
export function svg(tag, attributes, ...content) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, content);
}

/**
 * Returns what a new node must share with an existing one to take its place.
 * @param {Node} node
 */
const identityOf = (node) =>
  `${node.nodeName} ${node instanceof Element ? node.getAttribute('data-key') : ''}`;

/**
 * @param {Node} old
 * @param {Node} next
 */
function assimilate(old, next) {
  if (old instanceof Element && next instanceof Element) {
    for (const name of new Set([...old.getAttributeNames(), ...next.getAttributeNames()])) {
      const value = next.getAttribute(name);
      if (value === null) old.removeAttribute(name);
      else if (value !== old.getAttribute(name)) old.setAttribute(name, value);
    }
    patch(old, [...next.childNodes]);
  } else if (old.textContent !== next.textContent) {
    old.textContent = next.textContent;
  }
  return old;
}

/**
 * Gives `parent` this content but keeps its existing nodes where possible, so that a refresh does not
 * disturb focus, selection or a click. Listeners therefore belong on `parent`, not on the content.
 * An element with a `data-key` attribute is reused only for the same key, and others in their order.
 * @param {Element} parent
 * @param {Content[]} content
 */
export function patch(parent, ...content) {
  const unused = Map.groupBy([...parent.childNodes].reverse(), identityOf);
  const wanted = toNodes(content).map((next) => {
    const old = unused.get(identityOf(next))?.pop();
    return old ? assimilate(old, next) : next;
  });
  for (const nodes of unused.values()) nodes.forEach((node) => node.remove());
  let position = parent.firstChild;
  for (const node of wanted) {
    // Moving a node would take its focus away, so the nodes in front of it make room instead.
    if (node.contains(document.activeElement)) position = /** @type {ChildNode} */ (node);
    if (node === position) position = position.nextSibling;
    else parent.insertBefore(node, position);
  }
}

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
 * Gives `parent` this content but keeps its existing nodes where possible, so that a refresh does not
 * disturb focus, selection or a click. Listeners therefore belong on `parent`, not on the content.
 * @param {Element} parent
 * @param {Content[]} content
 */
export function patch(parent, ...content) {
  const [existing, wanted] = [[...parent.childNodes], toNodes(content)];
  existing.slice(wanted.length).forEach((node) => node.remove());
  wanted.forEach((next, index) => {
    const old = existing[index];
    if (!old) {
      parent.append(next);
    } else if (old.nodeName !== next.nodeName) {
      old.replaceWith(next);
    } else if (old instanceof Element && next instanceof Element) {
      for (const name of new Set([...old.getAttributeNames(), ...next.getAttributeNames()])) {
        const value = next.getAttribute(name);
        if (value === null) old.removeAttribute(name);
        else if (value !== old.getAttribute(name)) old.setAttribute(name, value);
      }
      patch(old, [...next.childNodes]);
    } else if (old.textContent !== next.textContent) {
      old.textContent = next.textContent;
    }
  });
}

// Builds and updates elements. Strings only ever become text nodes or attribute values.

/** @typedef {Node | string | number | false | null | undefined | Child[]} Child */

const SVG_TAGS = new Set(["svg", "path"]);

/**
 * @param {string} selector a tag and its classes, as in `p.note`
 * @param {...(Child | Record<string, unknown>)} parts attributes and children
 * @returns {Element}
 */
export function h(selector, ...parts) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  for (const part of parts.flat(Infinity).filter(isPresent)) {
    if (part instanceof Node || typeof part !== "object") {
      element.append(part);
      continue;
    }
    for (const [name, value] of Object.entries(part)) {
      if (isPresent(value)) setAttribute(element, name, String(value));
    }
  }
  return element;
}

/** @param {unknown} value */
function isPresent(value) {
  return value !== false && value !== null && value !== undefined;
}

/** @param {Element} element @param {string} name @param {string} value */
function setAttribute(element, name, value) {
  // The content security policy forbids the attribute, but not the property.
  if (name === "style") element.style.cssText = value;
  else element.setAttribute(name, value);
}

/**
 * Changes only what differs, so that focus, selection and scroll positions survive an update.
 * @param {Element} parent @param {Child} content
 */
export function update(parent, content) {
  const focused = document.activeElement;
  patchChildren(parent, h("div", content));
  // Moving an element takes its focus away.
  if (focused?.isConnected && document.activeElement !== focused) focused.focus({ preventScroll: true });
}

/** An element with a `data-key` keeps its identity when it moves. @param {Node} parent @param {Node} wanted */
function patchChildren(parent, wanted) {
  const keyOf = (/** @type {Node} */ node) => `${node.nodeName} ${node.dataset?.key ?? ""}`;
  /** @type {Map<string, Node[]>} */
  const spare = new Map();
  for (const old of parent.childNodes) {
    if (!spare.has(keyOf(old))) spare.set(keyOf(old), []);
    spare.get(keyOf(old)).push(old);
  }
  const children = [...wanted.childNodes].map((fresh) => patch(spare.get(keyOf(fresh))?.shift(), fresh));
  [...spare.values()].flat().forEach((old) => old.remove());
  let next = parent.firstChild;
  for (const child of children) {
    if (child === next) next = next.nextSibling;
    else parent.insertBefore(child, next);
  }
}

/** @param {Node | undefined} old @param {Node} fresh @returns {Node} */
function patch(old, fresh) {
  if (!old) return fresh;
  if (old.isEqualNode(fresh)) return old;
  if (old instanceof Text) return Object.assign(old, { data: fresh.data });
  for (const name of old.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) setAttribute(old, name, value);
  }
  patchChildren(old, fresh);
  return old;
}

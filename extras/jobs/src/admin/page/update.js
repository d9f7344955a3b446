// Brings the page up to date without losing the focus or the selection, or moving them to something else.

/**
 * What a node stands for. A node is only ever reused for the same thing, so a button keeps its action and its target, a
 * link its address, and a name its text. Rows have a `data-key`. Other nodes are matched by their type, in order.
 */
function identity(node) {
  if (node instanceof Text) return node.nodeName;
  const { key, target, action, bulk } = node.dataset;
  const meaning = key ?? (target && [action, bulk, target]) ?? node.getAttribute('href');
  return JSON.stringify([node.nodeName, meaning ?? (node.matches('bdi') ? node.textContent : node.getAttribute('class'))]);
}

/** Gives an element these children, and keeps the nodes that stand for the same thing. */
function update(parent, ...children) {
  const unused = new Map();
  for (const node of parent.childNodes) {
    const key = identity(node);
    if (!unused.has(key)) unused.set(key, []);
    unused.get(key).push(node);
  }

  const nodes = [...create('div', {}, children).childNodes].map(next => {
    const current = unused.get(identity(next))?.shift();
    if (current && !current.isEqualNode(next)) updateNode(current, next);
    return current ?? next;
  });

  for (const node of [...unused.values()].flat()) node.remove();
  arrange(parent, nodes);
}

function updateNode(current, next) {
  if (current instanceof Text) {
    current.data = next.data;
    return;
  }
  for (const name of current.getAttributeNames()) {
    if (!next.hasAttribute(name)) current.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) current.setAttribute(name, value);
  update(current, [...next.childNodes]);
}

/** Puts the children in this order. Moving a node clears its focus and selection, so the others move around such a node. */
function arrange(parent, nodes) {
  const isInUse = node => node.contains(document.activeElement) || node.contains(getSelection().anchorNode);
  let position = parent.firstChild;
  for (const node of nodes) {
    const isAhead = () => position?.compareDocumentPosition(node) & Node.DOCUMENT_POSITION_FOLLOWING;
    if (node === position || (isInUse(node) && isAhead())) position = node.nextSibling;
    else parent.insertBefore(node, position);
  }
}

const MAX_PLACES = 2000;
/** The place of each error that a table has shown. The least recently shown comes first. */
const places = new Map();
let nextPlace = 0;

/**
 * Returns the first `limit` errors and those that the table has shown before, in the order in which they appeared. So no
 * row swaps places under the pointer, and an urgent error still gets a row. Places are only given once `isSettled`.
 */
function inStableOrder(tableName, errors, limit, isSettled = true) {
  const keyOf = error => JSON.stringify([tableName, error.pattern]);
  const shown = errors.filter((error, index) => index < limit || places.has(keyOf(error)));
  for (const key of isSettled ? shown.map(keyOf) : []) {
    const place = places.get(key) ?? nextPlace++;
    places.delete(key);
    places.set(key, place);
    if (places.size > MAX_PLACES) places.delete(places.keys().next().value);
  }

  const placeOf = error => places.get(keyOf(error)) ?? nextPlace;
  return shown.sort((a, b) => placeOf(a) - placeOf(b));
}

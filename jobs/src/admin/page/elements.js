// Formatting, and the elements that all sections use. Nothing here parses markup.

const NONE = '–';
const numbers = new Intl.NumberFormat('en');
const clock = new Intl.DateTimeFormat(undefined, { timeStyle: 'medium' });
const calendar = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'medium' });

const byId = id => document.getElementById(id);

const formatCount = count => numbers.format(count);
const plural = (count, noun) => `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`;
const capitalize = text => text[0].toUpperCase() + text.slice(1);

function formatTime(seconds) {
  if (seconds == null) return NONE;
  if (seconds < 1) return '< 1 s';
  const units = [['days', 86_400], ['h', 3600], ['min', 60]];
  const [unit, size] = units.find(([, size]) => seconds >= 2 * size) ?? ['s', 1];
  return `${formatCount(Math.round(seconds / size))} ${unit}`;
}

/** A past time, with its date and time of day as a tooltip. */
function timeAgo(seconds) {
  return create('span', { title: calendar.format(Date.now() - 1000 * seconds) }, `${formatTime(seconds)} ago`);
}

function formatSize(bytes) {
  return bytes < 10_240 ? plural(bytes, 'byte') : `${formatCount(Math.round(bytes / 1024))} KiB`;
}

/** Control characters, which are invisible, and those that change the direction of the text after them. */
const UNPRINTABLE = /[\0-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;

const escapeCharacter = char => `\\u{${char.codePointAt(0).toString(16)}}`;
const printable = text => text.replaceAll('\r\n', '\n').replace(UNPRINTABLE, escapeCharacter);

/** Creates an element. Strings become text, whatever they contain. `null`, `undefined` and `false` are left out. */
function create(type, attributes = {}, ...children) {
  const element = document.createElement(type);
  for (const [name, value] of Object.entries(attributes)) {
    if (isPresent(value)) element.setAttribute(name, value);
  }
  element.append(...children.flat(Infinity).filter(isPresent));
  return element;
}

const isPresent = value => value != null && value !== false;

/** Shows an id or a name, so that it can't reorder the words around it. */
const label = name => create('bdi', {}, printable(name.replace(/[\t\n\r]/g, escapeCharacter)));

/** Gives an element these children, and keeps the nodes that match, so that a refresh loses no focus or selection. */
function update(parent, ...children) {
  const nodes = [...create('div', {}, children).childNodes];
  nodes.forEach((next, index) => {
    const current = parent.childNodes[index];
    if (!current) parent.append(next);
    else if (current.nodeName !== next.nodeName) current.replaceWith(next);
    else if (!current.isEqualNode(next)) updateNode(current, next);
  });
  while (parent.childNodes.length > nodes.length) parent.lastChild.remove();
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

/** Each level has its own shape, for readers who can't tell the colors apart. */
const SHAPES = { fine: 'M3 8.5l3.5 3.5L13 4.5', notable: 'M8 2l6.5 12h-13z', bad: 'M5 1h6l4 4v6l-4 4H5l-4-4V5z' };

function icon(level) {
  const [drawing, path] = ['svg', 'path'].map(type => document.createElementNS('http://www.w3.org/2000/svg', type));
  drawing.setAttribute('class', `icon ${level}`);
  drawing.setAttribute('viewBox', '0 0 16 16');
  drawing.setAttribute('aria-hidden', 'true');
  path.setAttribute('d', SHAPES[level]);
  drawing.append(path);
  return drawing;
}

const flag = (level, ...text) => create('span', { class: level }, icon(level), text);
/** A remark beside a name, which wraps as a whole. */
const tag = (...text) => [' ', create('small', { class: 'tag' }, text)];
const note = (...text) => create('p', { class: 'note' }, text);
const reason = (...text) => create('p', { class: 'reason' }, text);
const heading = (title, extra) => create('div', { class: 'heading' }, create('h2', {}, title), extra);

function progressBar(fraction) {
  const percent = create('span', { class: 'percent' }, `${Math.floor(100 * fraction + 1e-9)} %`);
  return [create('progress', { value: fraction, 'aria-label': 'Progress' }), percent];
}

/**
 * Creates a table. A column has a `title`, a function that returns its `cell` for an item, and `wide` if phones omit
 * it, or else a `style` class. Columns that are `false` are left out.
 */
function table(allColumns, items, isSelected) {
  const columns = allColumns.filter(isPresent);
  const titles = columns.map(({ title, wide, style }) => create('th', { class: wide ? 'wide' : style, scope: 'col' }, title));
  const rows = items.map(item => {
    const cells = columns.map(({ cell, wide, style }, index) =>
      index ? create('td', { class: wide ? 'wide' : style }, cell(item)) : create('th', { scope: 'row' }, cell(item)));
    return create('tr', { 'aria-current': isSelected(item) }, cells);
  });
  const parts = [create('thead', {}, create('tr', {}, titles)), create('tbody', {}, rows)];
  return create('div', { class: 'scroller' }, create('table', {}, parts));
}

/** Creates a list from pairs of a term and its value. Pairs without a value are left out. */
function facts(pairs, className) {
  const shown = pairs.filter(([, value]) => isPresent(value));
  const rows = shown.map(([term, value]) => [create('dt', {}, term), create('dd', {}, value)]);
  return create('dl', { class: className }, rows);
}

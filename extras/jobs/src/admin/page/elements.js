// Formatting, and the elements that all sections use. Nothing here parses markup.

const NONE = '–';
const numbers = new Intl.NumberFormat('en');
// The long style names the time zone.
const clock = new Intl.DateTimeFormat(undefined, { timeStyle: 'long' });
const calendar = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'long' });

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

/** The date and the time of day, this many seconds before a reply arrived. */
const dateOf = (seconds, reply) => calendar.format(reply.receivedAt - 1000 * seconds);

/** A past time from a reply, with its date as a tooltip. */
function timeAgo(seconds, reply) {
  return create('span', { title: dateOf(seconds, reply) }, `${formatTime(seconds)} ago`);
}

function formatSize(bytes) {
  return bytes < 10_240 ? plural(bytes, 'byte') : `${formatCount(Math.round(bytes / 1024))} KiB`;
}

/** Control characters, which are invisible, and those that change the direction of the text after them. */
const UNPRINTABLE = /[\0-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;

const escapeCharacter = char => `\\u{${char.codePointAt(0).toString(16)}}`;
/** What `escapeCharacter` returns, in text that was copied from the page. */
const ESCAPE = /\\u\{([0-9a-f]{1,4})\}/g;
const unescapeCharacters = text => text.replace(ESCAPE, (_, code) => String.fromCodePoint(parseInt(code, 16)));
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
 * it, or else a `style` class. Columns that are `false` are left out. `keyOf` returns what an item's row stands for.
 */
function table(allColumns, items, keyOf, isSelected = () => false) {
  const columns = allColumns.filter(isPresent);
  const titles = columns.map(({ title, wide, style }) => create('th', { class: wide ? 'wide' : style, scope: 'col' }, title));
  const rows = items.map(item => {
    const cells = columns.map(({ cell, wide, style }, index) =>
      index ? create('td', { class: wide ? 'wide' : style }, cell(item)) : create('th', { scope: 'row' }, cell(item)));
    return create('tr', { 'data-key': keyOf(item), 'aria-current': isSelected(item), tabindex: -1 }, cells);
  });
  const parts = [create('thead', {}, create('tr', {}, titles)), create('tbody', {}, rows)];
  return create('div', { class: 'scroller' }, create('table', {}, parts));
}

/** The column of a table's buttons, unless the service is read-only. Only screen readers get its title. */
const buttonColumn = cell => settings.allow_actions && { title: create('span', { class: 'hidden' }, 'Actions'), style: 'actions', cell };

const nameOf = ({ name }) => name;
const patternOf = ({ pattern }) => pattern;

/** Creates a list from pairs of a term and its value. Pairs without a value are left out. */
function facts(pairs, attributes) {
  const rows = pairs.filter(([, value]) => isPresent(value)).map(([term, value]) => {
    const key = { 'data-key': create('dt', {}, term).textContent };
    return [create('dt', key, term), create('dd', key, value)];
  });
  return create('dl', attributes, rows);
}

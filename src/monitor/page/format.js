// Numbers and times as text, and the elements that show them.

const exact = new Intl.NumberFormat('en', { maximumFractionDigits: 2 });
const rounded = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const clock = new Intl.DateTimeFormat(undefined, { timeStyle: 'medium' });
const zonedClock = new Intl.DateTimeFormat(undefined, { timeStyle: 'long' });
const zonedDate = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'long' });
const date = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'medium' });

const NONE = '–';

function formatCount(value = NaN) {
  if (Number.isNaN(value)) return NONE;
  return (Math.abs(value) < 100_000 ? exact : compact).format(value);
}

/** A number of unknown unit, which may be a small ratio. */
const formatValue = value => (Math.abs(value) < 1 ? rounded.format(value) : formatCount(value));

function formatRate(value) {
  if (!Number.isFinite(value)) return NONE;
  if (value > 0 && value < 0.01) return '< 0.01/s';
  return `${(value < 1 ? exact : value < 1_000 ? rounded : compact).format(value)}/s`;
}

function formatShare(value) {
  return Number.isFinite(value) ? `${(value < 0.01 ? exact : rounded).format(100 * value)} %` : NONE;
}

function formatWithUnit(value = NaN, units) {
  if (!Number.isFinite(value)) return NONE;
  const [unit, size] = units.find(([, size]) => Math.abs(value) >= size) ?? units.at(-1);
  return `${rounded.format(value / size)} ${unit}`;
}

const TIMES = [['h', 3600], ['min', 60], ['s', 1], ['ms', 1e-3], ['µs', 1e-6], ['ns', 1e-9]];
const SIZES = [['GiB', 2 ** 30], ['MiB', 2 ** 20], ['KiB', 2 ** 10], ['B', 1]];

function formatTime(seconds) {
  return seconds === 0 ? '0 s' : formatWithUnit(seconds, TIMES);
}

function formatSize(bytes) {
  return formatWithUnit(bytes, SIZES);
}

/** A value in the unit that its metric is named after. */
function formatMetric(metric, value) {
  if (/_seconds(_total)?$/.test(metric)) return formatTime(value);
  if (/_bytes(_total)?$/.test(metric)) return formatSize(value);
  return /_ratio$/.test(metric) ? formatShare(value) : formatCount(value);
}

/** Whole units are enough for the age of something. */
function formatAge(seconds) {
  const [unit, size] = [['days', 86_400], ['h', 3600], ['min', 60]].find(([, size]) => seconds >= 2 * size) ?? ['s', 1];
  return `${Math.round(seconds / size)} ${unit}`;
}

/** The time of something that happened some seconds from the reading, with its date if it is long ago. */
function formatMoment(seconds) {
  return (seconds > -12 * 3600 ? clock : date).format(new Date(1000 * (data.at + seconds)));
}

const TURNING = /[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;
const FROM_RIGHT = /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u;

/**
 * A name as it is shown, so that it doesn't change the order of the words around it: characters that turn text
 * round are written out, and letters from right to left are isolated.
 */
function show(name) {
  const text = String(name).replace(TURNING, char => `\\u{${char.codePointAt(0).toString(16)}}`);
  return FROM_RIGHT.test(text) ? `\u2068${text}\u2069` : text;
}

/** Creates an element. Strings become text, whatever they contain. */
function create(tag, className = '', ...children) {
  const element = document.createElement(tag);
  element.className = className;
  element.append(...children);
  return element;
}

function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** The children of an element, each of which keeps showing the same thing for as long as it exists. */
class KeyedRows {
  /** `createRow` returns an object whose `root` is an element. */
  constructor(parent, createRow, fillRow) {
    Object.assign(this, { parent, createRow, fillRow, rows: new Map() });
  }

  /** Shows these items in order. `keyOf` must return a different key for each. */
  render(items, keyOf) {
    const before = this.rows;
    this.rows = new Map(items.map(item => {
      const key = keyOf(item);
      const row = before.get(key) ?? this.createRow(item);
      this.fillRow(row, item);
      return [key, row];
    }));
    for (const [key, { root }] of before) {
      if (!this.rows.has(key)) root.remove();
    }

    // An element that is moved loses the focus and the selection, so the others move around it.
    const roots = [...this.rows.values()].map(({ root }) => root);
    const used = [document.activeElement, selected].find(node => this.parent.contains(node));
    let next = this.parent.firstChild;
    for (const root of roots) {
      if (root === next || root.contains(used ?? null)) next = root.nextSibling;
      else this.parent.insertBefore(root, next);
    }
  }
}

/** Where the selection begins. Asking for it during a refresh would force a layout for each table. */
let selected = null;
document.addEventListener('selectionchange', () => {
  selected = getSelection().anchorNode;
});

/** A button that switches a list between its first `few` items and all of them. */
class MoreButton {
  constructor(few, onChange) {
    Object.assign(this, { few, isWhole: false, root: create('button', 'more') });
    this.root.type = 'button';
    this.root.addEventListener('click', () => {
      this.isWhole = !this.isWhole;
      onChange();
    });
  }

  /** Returns the items to show. */
  limit(items) {
    this.root.hidden = items.length <= this.few;
    setText(this.root, this.isWhole ? 'Show fewer' : `Show all ${items.length}`);
    return items.slice(0, this.isWhole ? MANY_ROWS : this.few);
  }
}

function createDrawing(className, box, paths) {
  const namespace = 'http://www.w3.org/2000/svg';
  const drawing = document.createElementNS(namespace, 'svg');
  drawing.setAttribute('class', className);
  drawing.setAttribute('viewBox', box);
  for (const shape of paths) {
    const path = document.createElementNS(namespace, 'path');
    path.setAttribute('d', shape);
    drawing.append(path);
  }
  return drawing;
}

/** How urgent something is. Each level has a shape of its own, for readers who don't see colours. */
const [FINE, INFO, NOTABLE, BAD] = [0, 1, 2, 3];
const LEVELS = ['fine', 'info', 'notable', 'bad'];
/** A tick, a ring around an "i", a triangle and an octagon. */
const SHAPES = [
  'M3 8.5l3.5 3.5L13 4.5',
  'M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 1 0 0-13M8 7v5M8 4v1.8',
  'M8 2l6.5 12h-13z',
  'M5 1h6l4 4v6l-4 4H5l-4-4V5z',
];

function createIcon(level) {
  const icon = createDrawing(`icon ${LEVELS[level]}`, '0 0 16 16', [SHAPES[level]]);
  icon.setAttribute('aria-hidden', 'true');
  return icon;
}

/** Makes an element contain the icon of a level. */
function setIcon(element, level) {
  if (!element.firstChild?.classList.contains(LEVELS[level])) element.replaceChildren(createIcon(level));
}

// Numbers as text, and small drawings.

const exact = new Intl.NumberFormat('en', { maximumFractionDigits: 2 });
const rounded = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const clock = new Intl.DateTimeFormat(undefined, { timeStyle: 'medium' });
const date = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'medium' });

const NONE = '–';

function formatCount(value = NaN) {
  if (Number.isNaN(value)) return NONE;
  return (Math.abs(value) < 100_000 ? exact : compact).format(value);
}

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
const [FINE, NOTABLE, BAD] = [0, 1, 2];
const LEVELS = ['fine', 'notable', 'bad'];
const SHAPES = ['M3 8.5l3.5 3.5L13 4.5', 'M8 2l6.5 12h-13z', 'M5 1h6l4 4v6l-4 4H5l-4-4V5z'];

function createIcon(level) {
  const icon = createDrawing(`icon ${LEVELS[level]}`, '0 0 16 16', [SHAPES[level]]);
  icon.setAttribute('aria-hidden', 'true');
  return icon;
}

function createTrend() {
  const trend = createDrawing('trend', '0 0 100 20', ['', '', '']);
  trend.setAttribute('preserveAspectRatio', 'none');
  trend.setAttribute('role', 'img');
  return trend;
}

/** Draws numbers as a line, with the area below it. Returns the highest. */
function drawLine([line, area], points, most) {
  const values = points.map(([, value]) => value).filter(Number.isFinite);
  const highest = Math.max(...values, 0);
  const scale = most ?? (highest || 1);
  let [shape, ground, last] = ['', '', null];
  for (const [x, value] of points) {
    const y = 19 - 18 * Math.min(value / scale, 1);
    if (Number.isFinite(y)) {
      shape += `${last ? 'L' : 'M'}${x} ${y.toFixed(1)}`;
      ground += `${last ? 'L' : `M${x} 20L`}${x} ${y.toFixed(1)}`;
      last = x;
    } else if (last) {
      ground += `V20Z`;
      last = null;
    }
  }
  line.setAttribute('d', shape);
  area.setAttribute('d', last ? `${ground}V20Z` : ground);
  return highest;
}

/** Draws levels as blocks, the worse the higher. Returns the share of the time that was bad. */
function drawBlocks(paths, points) {
  const shapes = ['', '', ''];
  let [bad, all] = [0, 0];
  for (let index = 0; index < points.length; index++) {
    const [x, level] = points[index];
    if (!(level in shapes)) continue;
    while (points[index + 1]?.[1] === level) index++;
    const end = Number(points[index + 1]?.[0] ?? 100);
    // A level that has only just begun is visible too.
    shapes[level] += `M${Math.min(x, end - 1)} 20V${[17, 10, 1][level]}H${end}V20Z`;
    all += end - x;
    if (level === BAD) bad += end - x;
  }
  shapes.forEach((shape, level) => paths[level].setAttribute('d', shape));
  return all ? bad / all : 0;
}

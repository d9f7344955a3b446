// The course of a part over time: its points, and the chart that draws them.

/** The charts of a live page cover at most this time, and at least that time, in seconds. */
const [MAX_PERIOD, MIN_PERIOD] = [3600, 60];

/** A trend with more points is merged into half as many, which bounds the memory. */
const MAX_POINTS = 300;

/** The times that the charts show. */
const shown = { from: 0, to: 0 };

/**
 * Adds a point to a trend. A point covers the time `from` the previous reading `to` its own, so
 * there is a gap wherever one doesn't begin at the end of another. It has a `value`, and may have
 * rates of `failures` and `dropped` requests, or the name of a `state`.
 */
function addPoint(trend, point, plot) {
  trend.push(point);
  if (trend.length <= MAX_POINTS) return;

  const points = trend.splice(0).filter(({ to }) => to >= point.to - MAX_PERIOD);
  const width = (point.to - points[0].to) / (MAX_POINTS / 2);
  for (const alike of Map.groupBy(points, ({ to }) => Math.floor(to / width)).values()) {
    trend.push(mergePoints(alike, plot));
  }
}

/** Rates are averaged. Of other values the worst is kept, so that a short outage stays visible. */
function mergePoints(points, { isRate, isLowBad }) {
  const sum = amount => points.reduce((sum, point) => sum + amount(point) * (point.to - point.from), 0);
  const mean = key => sum(point => point[key]) / sum(() => 1);
  const isWorse = (one, other) => (isLowBad ? one.value < other.value : one.value > other.value);
  const values = isRate
    ? { value: mean('value'), failures: mean('failures'), dropped: mean('dropped') }
    : points.reduce((one, other) => (isWorse(one, other) ? one : other));
  return { ...values, from: points[0].from, to: points.at(-1).to };
}

/** The place of a time in a chart, from 0 to 100. */
const toPlace = time => Math.round(1000 * Math.max(time - shown.from, 0) / (shown.to - shown.from || 1)) / 10;

/** Splits points at their gaps, and wherever `differ` says so. */
function toRuns(points, differ = () => false) {
  const runs = [];
  points.forEach((point, index) => {
    const before = points[index - 1];
    if (before?.to === point.from && !differ(before, point)) runs.at(-1).push(point);
    else runs.push([point]);
  });
  return runs;
}

/** Returns the shapes of a line and of the area below it. */
function toLine(runs, key, scale) {
  let [line, area] = ['', ''];
  const height = point => Math.round(190 - 180 * Math.min(Math.max(point[key], 0) / scale, 1)) / 10;
  for (const run of runs) {
    const start = toPlace(run[0].from);
    // A level stretch needs only its ends, which saves most of the drawing on a calm page.
    const isCorner = (point, index) => run[index - 1]?.[key] !== point[key] || run[index + 1]?.[key] !== point[key];
    const rest = run.filter(isCorner).map(point => `L${toPlace(point.to)} ${height(point)}`).join('');
    line += `M${start} ${height(run[0])}${rest}`;
    area += `M${start} 20V${height(run[0])}${rest}V20Z`;
  }
  return [line, area];
}

/** The rates that a line chart draws over its values, wherever they aren't zero. */
const OVERLAYS = ['failures', 'dropped'];

/** Draws values as a line, and each overlay as another one. Returns the shapes and a summary. */
function drawLines(points, { title, format, max }) {
  const lines = [['value', points], ...OVERLAYS.map(key => [key, points.filter(point => point[key] > 0)])];
  const [highest, ...peaks] = lines.map(([key, own]) => Math.max(0, ...own.map(point => point[key])));
  const scale = max ?? (Math.max(highest, ...peaks) || 1);
  const remarks = OVERLAYS.map((key, index) => (peaks[index] ? `, ${key}: at most ${format(peaks[index])}` : ''));
  return {
    shapes: lines.flatMap(([key, own]) => toLine(toRuns(own), key, scale)),
    summary: `${title}: at most ${format(highest)}${remarks.join('')}`,
  };
}

/** For each level, the index of the `path` that draws its blocks, and the `y` of their top. */
const BLOCKS = {
  [FINE]: { path: 0, y: 17 },
  [INFO]: { path: 3, y: 13 },
  [NOTABLE]: { path: 1, y: 10 },
  [BAD]: { path: 2, y: 1 },
};

/** Draws levels as blocks, the worse the higher. Returns the shapes and a summary. */
function drawBlocks(points) {
  const shapes = ['', '', '', ''];
  let [trouble, all] = [0, 0];
  for (const run of toRuns(points, (one, other) => one.value !== other.value)) {
    const level = run[0].value;
    const { path, y } = BLOCKS[level];
    const [start, end] = [run[0].from, run.at(-1).to].map(toPlace);
    // Trouble is visible however short it was.
    shapes[path] += `M${level === FINE ? start : Math.min(start, end - 1)} 20V${y}H${end}V20Z`;
    all += end - start;
    if (level !== FINE) trouble += end - start;
  }
  return { shapes, summary: `in trouble for ${formatShare(all ? trouble / all : 0)} of the time` };
}

/** A table cell with a chart, which shows the time and the value under the pointer or the focus. */
class Chart {
  /** `plot` is the `trend` of a section. */
  constructor(plot) {
    this.plot = plot;
    this.points = [];
    /** Where the readout is: the `place` of the pointer from 0 to 1, or a `time`. */
    this.cursor = null;

    // The last path is the cursor.
    this.drawing = createDrawing(`trend ${plot.state ? 'levels' : 'line'}`, '0 0 100 20', Array(7).fill(''));
    this.drawing.setAttribute('preserveAspectRatio', 'none');
    this.drawing.setAttribute('role', 'img');
    this.drawing.setAttribute('tabindex', '0');
    this.readout = create('span', 'readout');
    this.readout.hidden = true;
    this.root = create('td', 'trend-column', this.drawing, this.readout);

    const point = ({ clientX }) => {
      const { left, width } = this.drawing.getBoundingClientRect();
      this.moveCursor({ place: Math.min(Math.max((clientX - left) / width, 0), 1) });
    };
    const rest = () => this.moveCursor(document.activeElement === this.drawing ? { time: this.time } : null);
    this.root.addEventListener('pointerdown', point);
    this.root.addEventListener('pointermove', point);
    this.root.addEventListener('pointerleave', rest);
    this.root.addEventListener('focusin', () => this.moveCursor(this.cursor ?? { time: this.time ?? Infinity }));
    this.root.addEventListener('focusout', () => {
      this.time = undefined;
      this.moveCursor(null);
    });
    this.root.addEventListener('keydown', event => this.press(event));
  }

  draw(trend) {
    this.points = trend.filter(({ to }) => to >= shown.from);
    const { shapes, summary } = (this.plot.state ? drawBlocks : drawLines)(this.points, this.plot);
    shapes.forEach((shape, index) => {
      const path = this.drawing.children[index];
      if (path.getAttribute('d') !== shape) path.setAttribute('d', shape);
    });
    this.drawing.setAttribute('aria-label', summary);
    if (this.cursor) this.moveCursor(this.cursor);
  }

  press(event) {
    if (event.key === 'Escape') this.moveCursor(null);
    const last = this.points.length - 1;
    const found = this.points.findIndex(({ to }) => to >= this.time);
    const index = found < 0 ? last : found;
    const next = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: last }[event.key];
    if (next === undefined || last < 0 || event.altKey) return;

    event.preventDefault();
    // At the end, the cursor follows the newest point.
    this.moveCursor({ time: next >= last ? Infinity : this.points[Math.max(next, 0)].to });
    announce(this.readout.textContent);
  }

  moveCursor(cursor) {
    this.cursor = cursor;
    this.readout.hidden = !cursor;
    if (!cursor) {
      this.drawing.lastChild.setAttribute('d', '');
      return;
    }

    const period = shown.to - shown.from;
    this.time = cursor.time ?? shown.from + cursor.place * period;
    const time = Math.min(Math.max(this.time, shown.from), shown.to);
    const point = this.pointNear(time, period / 100);
    const at = point?.to ?? time;
    this.drawing.lastChild.setAttribute('d', `M${toPlace(at)} 0V20`);
    setText(this.readout, `${formatMoment(at - shown.to)} · ${point ? this.describe(point) : 'no data'}`);
  }

  /** The point that covers a time, or else one within `reach` of it. */
  pointNear(time, reach) {
    const within = margin => this.points.find(({ from, to }) => from - margin <= time && time <= to + margin);
    return within(0) ?? within(reach);
  }

  describe(point) {
    if (point.state) return point.state;
    const { title, format } = this.plot;
    const overlays = OVERLAYS.filter(key => point[key] > 0).map(key => `, ${key}: ${format(point[key])}`);
    return `${title}: ${format(point.value)}${overlays.join('')}`;
  }
}

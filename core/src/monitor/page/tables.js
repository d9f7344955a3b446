// The parts as tables, with the ones that need attention first.

const FEW_ROWS = 8;
const MANY_ROWS = 1_000;

const byName = new Intl.Collator('en', { numeric: true }).compare;

/** The words that a part has to contain to be shown. */
let search = [];

const isFound = ({ text }) => search.every(word => text.includes(word));

/** The times that the drawings show. */
const shown = { from: 0, to: 0 };

/** Points for a drawing: the place from 0 to 100, and the value. */
function toPoints(trend) {
  const width = shown.to - shown.from || 1;
  const points = trend.filter(([at]) => at >= shown.from);
  return points.map(([at, value]) => [((100 * (at - shown.from)) / width).toFixed(1), value]);
}

/** A section with a table of its parts. */
class Table {
  constructor(id, parent) {
    Object.assign(this, { id, ...SECTIONS[id], rows: new Map(), isWhole: false });
    this.counter = create('span', 'count');
    this.heading = create('h2', '', this.title, ' ', this.counter);
    this.headings = this.columns.map(([title, , className]) => create('th', className, title));
    const titles = [create('th', 'name', 'Name'), ...this.headings];
    if (this.state) titles.splice(1, 0, create('th', 'state', 'State'));
    if (this.trend) titles.push(this.period = create('th', 'trend-column'));
    titles.forEach(title => title.scope = 'col');
    this.body = create('tbody');
    this.more = create('button', 'more');
    this.more.type = 'button';
    this.more.addEventListener('click', () => {
      this.isWhole = !this.isWhole;
      this.render();
    });
    const table = create('table', '', create('thead', '', create('tr', '', ...titles)), this.body);
    const fold = create('details', '', create('summary', '', this.heading), table, this.more);
    fold.open = true;
    this.root = create('section', id, fold);
    this.root.hidden = true;
    parent.append(this.root);
  }

  /** Shows the present values. `all` are the parts of this section. */
  render(all = this.all) {
    this.all = all;
    this.compare?.(all);
    const found = all.filter(isFound);
    found.sort((one, other) => other.level - one.level || byName(one.text, other.text));
    const visible = found.slice(0, this.isWhole ? MANY_ROWS : FEW_ROWS);
    this.root.hidden = found.length === 0;
    const number = search.length ? `${found.length} of ${all.length}` : `${all.length}`;
    setText(this.counter, [number, this.note?.(all) ?? []].flat().join(' · '));
    this.more.hidden = found.length <= FEW_ROWS;
    setText(this.more, this.isWhole ? 'Show fewer' : `Show all ${found.length}`);
    this.root.classList.toggle('flat', !visible.some(part => part.trend.length > 1));
    if (this.period) setText(this.period, `Last ${formatAge(shown.to - shown.from)}`);

    for (const [part, row] of this.rows) {
      if (visible.includes(part)) continue;
      row.root.remove();
      this.rows.delete(part);
    }
    visible.forEach((part, index) => {
      if (!this.rows.has(part)) this.rows.set(part, this.createRow(part));
      const row = this.rows.get(part);
      this.fill(row, part);
      // Moves only what is out of place.
      if (this.body.children[index] !== row.root) {
        this.body.insertBefore(row.root, this.body.children[index] ?? null);
      }
    });
  }

  createRow(part) {
    const title = create('div', 'part', create('b', '', part.name || NONE), ' ', create('small', '', part.kind));
    const name = create('th', 'name', title);
    name.scope = 'row';
    name.title = `${part.name} ${part.kind}`;
    const row = { reason: create('p', 'reason'), state: create('td', 'state') };
    name.append(row.reason);
    row.cells = this.columns.map(([, , className]) => create('td', className));
    row.root = create('tr', '', name, ...(this.state ? [row.state] : []), ...row.cells);
    if (this.trend) {
      row.trend = createTrend();
      row.trend.classList.add(this.levels ? 'levels' : 'line');
      row.root.append(create('td', 'trend-column', row.trend));
    }
    return row;
  }

  fill(row, part) {
    setText(row.reason, this.state ? '' : part.reason);
    row.reason.className = `reason ${LEVELS[part.level]}`;
    this.columns.forEach(([, text], index) => setText(row.cells[index], text(part)));
    if (this.state) {
      const [level, state] = this.state(part);
      if (row.state.textContent !== state) row.state.replaceChildren(createIcon(level), state);
      row.state.className = `state ${LEVELS[level]}`;
    }
    if (!row.trend) return;
    const points = toPoints(part.trend);
    const label = this.levels
      ? `in trouble for ${formatShare(drawBlocks(row.trend.children, points))} of the time`
      : `at most ${formatCount(drawLine(row.trend.children, points, this.most))}`;
    row.trend.setAttribute('aria-label', label);
  }
}

const [columns, below] = ['.columns', '.whole'].map(name => document.querySelector(name));
const tables = [
  ...LAYOUT.flatMap((ids, index) => ids.map(id => new Table(id, columns.children[index]))),
  ...BELOW.map(id => new Table(id, below)),
];

/** The column of the page with fewer tables. */
function shorterColumn() {
  const [left, right] = columns.children;
  return left.children.length < right.children.length ? left : right;
}

function renderTiles() {
  const machine = [...parts.values()].find(part => part.section === 'machine');
  const routes = [...parts.values()].filter(part => part.section === 'requests');
  const http = routes.filter(part => part.kind === 'HTTP');
  const sum = (parts, id) => parts.reduce((sum, part) => sum + (part.rate(id) || 0), 0);
  const requests = http.length ? http : routes;
  const memory = ['system_memory_bytes', 'system_memory_available_bytes'].map(id => machine?.get(id));
  const runtimes = [...parts.values()].filter(part => part.section === 'runtimes');
  const tiles = [
    ['Requests', requests.length ? formatRate(sum(requests, 'count')) : NONE],
    ['Errors', http.length ? formatShare(sum(http, FAILED) / sum(http, REQUESTS)) : NONE],
    ['In flight', formatCount(machine?.get(/^http_server_/))],
    ['Time blocked', formatShare(Math.max(...runtimes.map(blockedShare)))],
    ['Runtime lag', formatTime(Math.max(...runtimes.map(part => part.get('max_lag_seconds'))))],
    ['CPU', formatShare(machine?.get('system_cpu_usage_ratio'))],
    ['Memory in use', formatShare(1 - memory[1] / memory[0])],
    ['Process memory', formatSize(machine?.get('process_resident_memory_bytes'))],
  ];
  const known = tiles.filter(([, value]) => value !== NONE);
  document.getElementById('tiles').replaceChildren(...known.map(([title, value]) => {
    return create('div', '', create('dt', '', title), create('dd', '', value));
  }));
}

function renderParts(symptoms) {
  for (const part of parts.values()) Object.assign(part, { level: FINE, reason: '' });
  for (const { part, level, text } of symptoms) {
    if (!part) continue;
    part.level = Math.max(part.level, level);
    part.reason += part.reason ? `; ${text}` : text;
  }
  renderTiles();
  for (const table of tables) {
    table.render([...parts.values()].filter(part => part.section === table.id));
  }
  for (const column of columns.children) {
    column.hidden = [...column.children].every(section => section.hidden);
  }
}

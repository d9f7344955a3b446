// The parts as tables, with the ones that need attention first.

const FEW_ROWS = 8;
const MANY_ROWS = 1_000;

const byName = new Intl.Collator('en', { numeric: true }).compare;

/** The words that a part has to contain to be shown. */
let search = [];

const isFound = ({ text }) => search.every(word => text.includes(word));

/** A section with a table of its parts. */
class Table {
  constructor(id, parent) {
    Object.assign(this, { id, ...SECTIONS[id] });
    this.counter = create('span', 'count');
    this.heading = create('h2', '', this.title, ' ', this.counter);
    this.headings = this.columns.map(([title, , className]) => create('th', className, title));
    const titles = [create('th', 'name', 'Name'), ...this.headings];
    if (this.state) titles.splice(1, 0, create('th', 'state', 'State'));
    if (this.trend) {
      this.period = create('span', 'period');
      const failures = this.trend.hasFailures ? [', ', create('span', 'failures', 'failures')] : [];
      this.droppedLegend = create('span', '', ', ', create('span', 'dropped-legend', 'dropped'));
      const plotted = create('span', 'plotted', this.trend.title, ...failures, this.droppedLegend);
      titles.push(create('th', 'trend-column', plotted, ' ', this.period));
    }
    titles.forEach(title => title.scope = 'col');
    const body = create('tbody');
    this.rows = new KeyedRows(body, part => this.createRow(part), (row, part) => this.fill(row, part));
    this.more = new MoreButton(FEW_ROWS, () => this.render());
    const table = create('table', '', create('thead', '', create('tr', '', ...titles)), body);
    const fold = create('details', '', create('summary', '', this.heading), table, this.more.root);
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
    found.sort((one, other) => other.urgency - one.urgency || byName(one.text, other.text));
    const visible = this.more.limit(found);
    this.root.hidden = found.length === 0;
    const number = search.length ? `${found.length} of ${all.length}` : `${all.length}`;
    setText(this.counter, [number, this.note?.(all) ?? []].flat().join(' · '));
    this.root.classList.toggle('flat', !visible.some(part => part.trend.some(({ from, to }) => from < to)));
    if (this.trend) {
      setText(this.period, `last ${formatAge(shown.to - shown.from)}`);
      const isDropped = ({ to, dropped }) => dropped > 0 && to >= shown.from;
      this.droppedLegend.hidden = !visible.some(part => part.trend.some(isDropped));
    }
    this.rows.render(visible, part => part);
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
      row.chart = new Chart(this.trend);
      row.root.append(row.chart.root);
    }
    return row;
  }

  fill(row, part) {
    const [level, state] = this.state?.(part) ?? [FINE];
    // A state that is not fine is reason enough.
    setText(row.reason, level === FINE ? part.reason : '');
    row.reason.className = `reason ${LEVELS[part.level]}`;
    this.columns.forEach(([, text], index) => setText(row.cells[index], text(part)));
    if (this.state) {
      // Unlike "closed" or "held", "running" would pass for a verdict on the whole row.
      const shownLevel = this.id === 'tasks' ? Math.max(level, part.level) : level;
      const className = `state ${LEVELS[shownLevel]}`;
      if (row.state.textContent !== state || row.state.className !== className) {
        row.state.replaceChildren(createIcon(shownLevel), state);
        row.state.className = className;
      }
    }
    row.chart?.draw(part.trend);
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

function createTile([title]) {
  const tile = { value: create('span'), age: create('small') };
  return { ...tile, root: create('div', '', create('dt', '', title), create('dd', '', tile.value, tile.age)) };
}

const tileRows = new KeyedRows(document.getElementById('tiles'), createTile, (tile, [, value, age = '']) => {
  setText(tile.value, value);
  setText(tile.age, age);
});

/** The system's numbers are from the monitor's last reading. From this many seconds, they show their age. */
const MIN_SHOWN_AGE = 30;

function renderTiles(monitor) {
  const age = -monitor?.read >= MIN_SHOWN_AGE ? ` ${formatAge(-monitor.read)} old` : '';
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
    ['Dropped', sum(http, DROPPED) > 0 ? formatShare(sum(http, DROPPED) / sum(http, REQUESTS)) : NONE],
    ['In flight', formatCount(machine?.get(/^http_server_/))],
    ['Open bodies', formatCount(machine?.get('bodies_in_flight'))],
    ['Time blocked', formatShare(Math.max(...runtimes.map(blockedShare)))],
    ['Runtime lag', formatTime(Math.max(...runtimes.map(part => part.get('max_lag_seconds'))))],
    ['CPU', formatShare(machine?.get('system_cpu_usage_ratio')), age],
    ['Memory in use', formatShare(1 - memory[1] / memory[0]), age],
    ['Process memory', formatSize(machine?.get('process_resident_memory_bytes')), age],
  ];
  tileRows.render(tiles.filter(([, value]) => value !== NONE), ([title]) => title);
}

function renderParts(findings) {
  for (const part of parts.values()) Object.assign(part, { level: FINE, urgency: FINE, reason: '' });
  for (const { part, level, text, brief = text, mayBeHealthy } of findings) {
    if (!part) continue;
    part.level = Math.max(part.level, level);
    // What may be by design, such as a long run, marks a row but doesn't move it.
    if (!mayBeHealthy) part.urgency = Math.max(part.urgency, level);
    part.reason += part.reason ? ` ${brief}` : brief;
  }
  const sections = Map.groupBy(parts.values(), part => part.section);
  for (const table of tables) table.render(sections.get(table.id) ?? []);
  for (const column of columns.children) {
    column.hidden = [...column.children].every(section => section.hidden);
  }
}

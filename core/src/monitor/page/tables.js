// The parts as tables, with the ones that need attention first.

const FEW_ROWS = 8;
const MANY_ROWS = 1_000;
const MANY_TROUBLES = 16;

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
    const title = create('div', 'part', create('b', '', part.name), ' ', create('small', '', part.kind));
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

/** The entries of the list. They stay where they are, so that a button keeps its focus. */
const entries = [];

function createEntry() {
  const [icon, name, reason, detail] = ['span', 'b', 'span', 'small'].map(tag => create(tag));
  const button = create('button', '', icon, name, ' ', reason, ' ', detail);
  button.type = 'button';
  return { icon, name, reason, detail, button, root: create('li', '', button) };
}

const SEVERITIES = { info: NOTABLE, warning: NOTABLE, critical: BAD };

/** A problem that a part has reported. `isOver` is one whose events have ended, which a saved page shows too. */
function toTrouble({ severity, metric, labels, text, detail, since, events, total }, isOver) {
  // Metrics without a section of their own have no row for the part.
  const own = place(metric, '', labels);
  const { section, kind, name } = own.section !== 'metrics' ? own
    : { section: 'metrics', kind: '', name: Object.values(labels).map(show).join(' · ') };
  const age = since > -1 ? '' : formatAge(-since);
  const amount = detail ?? (events === null ? '' : formatCount(isOver ? total : events));
  const period = isOver ? 'in all' : age && `${events === null || detail ? 'for' : 'in'} ${age}`;
  return {
    level: isOver ? NOTABLE : SEVERITIES[severity],
    part: parts.get(keyOf(section, kind, name)),
    id: section,
    section: section === 'metrics' ? '' : SECTIONS[section].title,
    kind,
    name,
    text: amount ? `${text}: ${show(amount)}` : text,
    period,
  };
}

/** A trouble. A click finds everything with the same name. */
const toEntry = ({ level, section, kind, name, text, period }) => ({
  level,
  name,
  reason: text,
  detail: [period, section, kind].filter(Boolean).join(' · '),
  open: () => find(name),
});

/** All troubles of a section: their number and the first of them. A click shows the section. */
function toSummary([section, troubles]) {
  const first = troubles.slice(0, 2).map(({ name, text }) => `${name} ${text}`);
  const [{ level, id }] = troubles;
  const open = () => document.querySelector(`.${id}`)?.scrollIntoView();
  return { level, name: `${section}: ${troubles.length}`, reason: '', detail: `${first.join(', ')}, …`, open };
}

/** Lists what needs attention. If that is much, sections with many troubles have one entry for all. */
function renderAttention(troubles) {
  const sections = [...Map.groupBy(troubles, ({ section }) => section)];
  const isLong = troubles.length > MANY_TROUBLES;
  const texts = sections.flatMap(([section, all]) =>
    (isLong && all.length > 3 ? [toSummary([section, all])] : all.map(toEntry)));
  texts.sort((one, other) => other.level - one.level);
  texts.forEach(({ level, open, ...words }, index) => {
    const entry = entries[index] ??= createEntry();
    if (entry.level !== level) entry.icon.replaceChildren(createIcon(level));
    entry.level = level;
    for (const [key, text] of Object.entries(words)) setText(entry[key], text);
    entry.button.onclick = open;
    if (!entry.root.isConnected) document.querySelector('#attention ul').append(entry.root);
  });
  entries.splice(texts.length).forEach(entry => entry.root.remove());
  document.querySelector('#attention .rest').hidden = texts.length > 0;
}

function renderTiles() {
  const machine = [...parts.values()].find(part => part.section === 'machine');
  const routes = [...parts.values()].filter(part => part.section === 'requests');
  const http = routes.filter(part => part.kind === 'HTTP');
  const sum = (parts, id) => parts.reduce((sum, part) => sum + (part.rate(id) || 0), 0);
  const requests = http.length ? http : routes;
  const memory = ['system_memory_bytes', 'system_memory_available_bytes'].map(id => machine?.get(id));
  const lags = [...parts.values()].filter(part => part.section === 'runtimes').map(part => part.get('max_lag_seconds'));
  const tiles = [
    ['Requests', requests.length ? formatRate(sum(requests, 'count')) : NONE],
    ['Errors', http.length ? formatShare(sum(http, FAILED) / sum(http, REQUESTS)) : NONE],
    ['Runtime lag', lags.length ? formatTime(Math.max(...lags)) : NONE],
    ['CPU', formatShare(machine?.get('system_cpu_usage_ratio'))],
    ['Memory in use', formatShare(1 - memory[1] / memory[0])],
    ['Process memory', formatSize(machine?.get('process_resident_memory_bytes'))],
  ];
  const known = tiles.filter(([, value]) => value !== NONE);
  document.getElementById('tiles').replaceChildren(...known.map(([title, value]) => {
    return create('div', '', create('dt', '', title), create('dd', '', value));
  }));
}

function findTroubles({ alerts, problems, past_problems: past }) {
  const firing = alerts.filter(alert => alert.state === 'firing').map(alert => ({
    level: SEVERITIES[alert.severity],
    id: 'alerts',
    section: 'Alerts',
    kind: Object.values(alert.labels).map(show).join(' · '),
    name: show(alert.name),
    text: show(alert.message),
    period: `for ${formatAge(-alert.since)}`,
  }));
  const failing = [...parts.values()].flatMap(part => {
    const { check, title } = SECTIONS[part.section];
    const { section: id, kind, name } = part;
    return check?.(part) ? [{ ...check(part), part, id, section: title, kind, name }] : [];
  });
  const over = isLive ? [] : past;
  return [
    ...firing,
    ...failing,
    ...problems.map(problem => toTrouble(problem, false)),
    ...over.map(problem => toTrouble(problem, true)),
  ];
}

function renderParts(data) {
  const troubles = findTroubles(data);
  for (const part of parts.values()) Object.assign(part, { level: FINE, reason: '' });
  for (const { part, level, text } of troubles) {
    if (!part) continue;
    part.level = Math.max(part.level, level);
    part.reason += part.reason ? `, ${text}` : text;
  }
  troubles.sort((one, other) => other.level - one.level);
  renderAttention(troubles);
  renderTiles();
  for (const table of tables) {
    table.render([...parts.values()].filter(part => part.section === table.id));
  }
  for (const column of columns.children) {
    column.hidden = [...column.children].every(section => section.hidden);
  }
  return troubles;
}

// "Needs attention": one entry per component name, with its symptoms, and the worst first.

/** How many entries are shown before "Show all", and how many symptoms of each. */
const MAX_ENTRIES = 12;
const MAX_SYMPTOMS = 6;

/** If more keys or nodes of a component have the same symptom, only the first is named. */
const MAX_ALIKE = 2;

const SEVERITIES = { info: NOTABLE, warning: NOTABLE, critical: BAD };

/** Worst first. A saved page also lists problems that are `over`. */
const RANKS = ['critical', 'warning', 'info', 'over'];

/**
 * A symptom has
 * - `name`: its component, and `subject`: the key, node or task within it, if any.
 * - `type`: what is wrong, and `text`: the same with an amount.
 * - `severity`, its `period`, the title of its `section`, and its `part` if it has a row.
 */
function fromProblem({ severity, metric, labels, text, detail, since, events, total }, isOver) {
  const own = place(metric, '', labels);
  const section = own.section === 'metrics' ? '' : SECTIONS[own.section].title;
  const { name, ...others } = labels;
  const names = [name, ...Object.values(others)].filter(label => label !== undefined).map(show);
  const age = since > -1 ? '' : formatAge(-since);
  const amount = detail ?? (events === null ? '' : formatCount(isOver ? total : events));
  return {
    name: names[0] ?? '',
    subject: names.slice(1).join(' '),
    type: text,
    text: amount ? `${text}: ${show(amount)}` : text,
    severity: isOver ? 'over' : severity,
    isCount: events !== null,
    period: isOver ? 'in all' : age && `${events === null || detail ? 'for' : 'in'} ${age}`,
    section,
    part: section ? parts.get(keyOf(own.section, own.kind, own.name)) : undefined,
  };
}

/** An alert on a component's metric is one of its symptoms. Any other is listed by its own name. */
function fromAlert({ name: rule, severity, labels, message, since }) {
  const { name, ...others } = labels;
  const isOwn = name === undefined;
  const marks = Object.entries(others).map(([label, value]) => `${label}=${show(value)}`);
  const source = [...(isOwn ? [] : [show(rule)]), ...marks].join(', ');
  return {
    name: show(name ?? rule),
    type: rule,
    text: source ? `${show(message)} (${source})` : show(message),
    severity,
    period: `for ${formatAge(-since)}`,
    section: 'Alerts',
  };
}

function fromCheck(part) {
  const { check, title } = SECTIONS[part.section];
  const found = check?.(part);
  return found ? [{ ...found, name: part.name, type: title, section: title, part }] : [];
}

/** All symptoms, worst first. A state, such as an open breaker, comes before the counts that it causes. */
function findSymptoms({ alerts, problems, past_problems: past }) {
  const symptoms = [
    ...problems.map(problem => fromProblem(problem, false)),
    ...alerts.filter(alert => alert.state === 'firing').map(fromAlert),
    ...[...parts.values()].flatMap(fromCheck),
    ...(isLive ? [] : past).map(problem => fromProblem(problem, true)),
  ];
  const order = ({ severity, isCount }) => 2 * RANKS.indexOf(severity) + (isCount ? 1 : 0);
  symptoms.sort((one, other) => order(one) - order(other));
  return symptoms.map(symptom => ({ ...symptom, level: SEVERITIES[symptom.severity] ?? NOTABLE }));
}

/** The components with the most critical symptoms come first, then those with the most warnings. */
function toComponents(symptoms) {
  const components = [...Map.groupBy(symptoms, ({ name }) => name)].map(([name, symptoms]) => {
    const counts = RANKS.map(rank => symptoms.filter(({ severity }) => severity === rank).length);
    return { name, symptoms, counts, level: symptoms[0].level };
  });
  const difference = (one, other) => one.counts.map((count, rank) => other.counts[rank] - count).find(Boolean);
  return components.sort((one, other) => difference(one, other) ?? byName(one.name, other.name));
}

const phrase = ({ subject, text }) => (subject ? `${subject} ${text}` : text);

/** A component's symptoms as pairs of a text and a remark. */
function summarize(symptoms) {
  const lines = [...Map.groupBy(symptoms, ({ type }) => type).values()].flatMap(alike => {
    if (alike.length <= MAX_ALIKE) return alike.map(symptom => [phrase(symptom), symptom.period ?? '']);
    return [[phrase(alike[0]), `and ${formatCount(alike.length - 1)} more like it`]];
  });
  const hidden = lines.splice(MAX_SYMPTOMS).length;
  return hidden ? [...lines, [`and ${hidden} more`, '']] : lines;
}

const attention = document.getElementById('attention');

/** The entries stay where they are, so that a button keeps its focus. */
const entries = [];

function createEntry() {
  const entry = { icon: create('span'), name: create('b'), symptoms: create('span', 'symptoms'), sections: create('small') };
  const button = create('button', '', entry.icon, entry.name, ' ', entry.symptoms, ' ', entry.sections);
  button.type = 'button';
  return { ...entry, button, root: attention.querySelector('ul').appendChild(create('li', '', button)) };
}

function fillEntry(entry, { name, level, symptoms }) {
  if (entry.level !== level) entry.icon.replaceChildren(createIcon(level));
  entry.level = level;
  setText(entry.name, name);
  setText(entry.sections, [...new Set(symptoms.map(({ section }) => section).filter(Boolean))].join(', '));
  // A click finds everything with this name.
  entry.button.onclick = () => find(name);

  const lines = summarize(symptoms);
  lines.forEach(([text, remark], index) => {
    const line = entry.symptoms.children[index]
      ?? entry.symptoms.appendChild(create('span', '', create('span'), ' ', create('small')));
    setText(line.firstChild, text);
    setText(line.lastChild, remark);
  });
  [...entry.symptoms.children].slice(lines.length).forEach(line => line.remove());
}

let showsAllEntries = false;

function renderAttention(components) {
  const visible = components.slice(0, showsAllEntries ? MANY_ROWS : MAX_ENTRIES);
  visible.forEach((component, index) => fillEntry(entries[index] ??= createEntry(), component));
  entries.splice(visible.length).forEach(entry => entry.root.remove());
  attention.querySelector('.rest').hidden = components.length > 0;

  const more = attention.querySelector('.more');
  more.hidden = components.length <= MAX_ENTRIES;
  setText(more, showsAllEntries ? 'Show fewer' : `Show all ${components.length}`);
  more.onclick = () => {
    showsAllEntries = !showsAllEntries;
    renderAttention(components);
  };
}

// "Ended problems": one entry per incident of a component, the latest first.

const FEW_INCIDENTS = 4;

/** Problems of a component that are at most this many seconds apart belong to one incident. */
const MAX_BREAK = 60;

const endedSection = document.getElementById('ended');
const endedList = new EntryList(endedSection, FEW_INCIDENTS);

/** Groups problems into incidents. Their times are seconds before the reading. */
function toIncidents(ended) {
  const incidents = [];
  const earliest = new Map();
  // The latest come first, so an incident grows into the past.
  for (const problem of ended) {
    const finding = fromProblem(problem, 'ended');
    let incident = earliest.get(finding.name);
    if (!incident || problem.until < incident.since - MAX_BREAK) {
      incident = { name: finding.name, findings: [], since: problem.until, until: problem.until };
      earliest.set(finding.name, incident);
      incidents.push(incident);
    }
    incident.findings.push(finding);
    incident.since = Math.min(incident.since, problem.since ?? -Infinity);
  }
  return incidents;
}

function formatPeriod(since, until) {
  if (since === -Infinity) return `until ${formatMoment(until)}`;
  return `${formatMoment(since)} to ${formatMoment(until)} (${formatAge(until - since)})`;
}

function renderEnded(ended) {
  const entries = toIncidents(ended).map(({ name, findings, since, until }) => ({
    key: `${Math.round(shown.to + since)} ${name}`,
    name,
    findings: rank(findings),
    remark: formatPeriod(since, until),
    text: [name, ...findings.map(({ subject }) => subject)].join(' ').toLowerCase(),
  }));
  const found = entries.filter(isFound);
  endedSection.hidden = found.length === 0;
  endedList.render(found);
}

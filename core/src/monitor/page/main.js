// Refreshes the page, and says how that goes.

const find = name => {
  searchField.value = name;
  searchField.dispatchEvent(new Event('input'));
};
const [searchField, pauseButton, statusLine, notice, news] =
  ['search', 'pause', 'status', 'notice', 'news'].map(id => document.getElementById(id));

/** A reply that takes longer is given up, in milliseconds. */
const PATIENCE = 10_000;
/** The drawings show at most this time, in seconds, and at least that of a page that is new. */
const [LONGEST, SHORTEST] = [15 * 60, 60];

let data = JSON.parse(document.getElementById('data').textContent);
const firstAt = performance.now() / 1000 - Math.max(0, ...(data.history?.times ?? []).map(time => -time));
let instances = [data.started];
let [isPaused, isAsking, isLost, timer] = [false, false, false, 0];
let [troublesBefore, restarted] = [new Set(), ''];

/** Tells a screen reader something that is worth an interruption. */
const announce = text => setText(news, text);

function warn(text) {
  notice.hidden = !text;
  setText(notice, text);
}

function render() {
  const symptoms = findSymptoms(data);
  const components = toComponents(symptoms);
  renderAttention(components);
  renderParts(symptoms);
  const now = new Date(data.at * 1000);
  renderAlerts(data.alerts, now);
  renderSpans(data.spans);
  const worst = components.filter(({ level }) => level === BAD);
  const title = show(data.title);
  document.title = worst.length ? `(${worst.length}) ${title}` : title;
  const fresh = worst.filter(({ name }) => !troublesBefore.has(name));
  if (fresh.length) announce(`${fresh[0].name} ${phrase(fresh[0].symptoms[0])}`);
  troublesBefore = new Set(worst.map(({ name }) => name));
}

/** Takes over a reply of the server. */
function take(reply) {
  const now = performance.now() / 1000;
  if (reply.started !== data.started) {
    forgetReadings();
    if (instances.includes(reply.started)) {
      warn('Several instances reply at this address. Open the page of a single one.');
    }
    instances = [...instances, reply.started].slice(-9);
    restarted = `, restarted at ${clock.format(new Date(reply.started * 1000))}`;
  }
  data = reply;
  startedAt = now - (data.at - data.started);
  describe(data.sections);
  if (data.history) takeHistory(now, data.history);
  takeReading(now, data.metrics.families);
  shown.to = now;
  shown.from = isLive ? Math.max(now - LONGEST, Math.min(firstAt, now - SHORTEST)) : firstAt;
  render();
}

function showStatus(level, text) {
  if (statusLine.textContent !== text) statusLine.replaceChildren(createIcon(level), text);
}

/** Asks the server for its present values. */
async function ask() {
  const address = `${location.pathname.replace(/\/+$/, '')}.json`;
  const options = { cache: 'no-store', signal: AbortSignal.timeout(PATIENCE) };
  const reply = await fetch(address, options).catch(() => {
    throw new Error('The server does not reply');
  });
  if (!reply.ok) throw new Error(`${address} returns the status ${reply.status}`);
  const next = await reply.json().catch(() => null);
  if (!Array.isArray(next?.metrics?.families)) throw new Error(`${address} is not the data of this page`);
  return next;
}

async function refresh() {
  clearTimeout(timer);
  if (isAsking || isPaused || document.hidden) return;
  isAsking = true;
  try {
    const next = await ask().catch(error => error);
    const wasLost = isLost;
    isLost = next instanceof Error;
    document.body.classList.toggle('old', isLost);
    if (isLost) {
      showStatus(BAD, 'No data');
      const age = clock.format(new Date(data.at * 1000));
      warn(`${next.message}. These are the values of ${age}.`);
      if (!wasLost) announce(next.message);
      return;
    }
    if (wasLost) {
      warn('');
      announce('The server replies again');
    }
    take(next);
    showStatus(FINE, `Live, as of ${clock.format(new Date())}${restarted}`);
  } finally {
    isAsking = false;
    timer = setTimeout(refresh, 1000 * data.refresh);
  }
}

searchField.addEventListener('input', () => {
  search = searchField.value.toLowerCase().split(/\s+/).filter(Boolean);
  render();
});
pauseButton.addEventListener('click', () => {
  isPaused = !isPaused;
  setText(pauseButton, isPaused ? 'Resume' : 'Pause');
  if (isPaused) showStatus(NOTABLE, 'Paused');
  refresh();
});
document.addEventListener('visibilitychange', refresh);

setText(document.getElementById('title'), show(data.title));
take(data);
if (isLive) {
  showStatus(FINE, 'Live');
  timer = setTimeout(refresh, 1000 * data.refresh);
} else {
  pauseButton.hidden = true;
  showStatus(FINE, `As of ${date.format(new Date(data.at * 1000))}`);
}

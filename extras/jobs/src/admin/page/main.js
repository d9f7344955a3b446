// Loads the data, and refreshes it.

const REFRESH_MS = 2000;
const COUNTDOWN_MS = 1000;
/** Longer than the service waits for a store, so that its error message arrives. */
const TIMEOUT_MS = 15_000;
/** Open pages share the overview. Each pays for its own lists, so those are refreshed less often. */
const LIST_REFRESH_MS = 10_000;
/** A filter or a summary may read a whole list, so its refresh waits this much longer for each job. */
const REFRESH_MS_PER_JOB = 10;
const MAX_SCANNED = 20_000;
const PAGE_SIZE = 25;
const GROUPS_SHOWN = 10;

/** The service may be mounted anywhere, and its page opened with or without a trailing slash. */
const base = location.origin + location.pathname.replace(/\/+$/, '');

/** Resolves to `{ data, sentAt, receivedAt }` or `{ error }`. */
async function request(path, options) {
  const sentAt = performance.now();
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const response = await fetch(base + path, { signal, ...options }).catch(() => null);
  if (!response) return { error: 'the server does not respond' };
  const data = await response.json().catch(() => null);
  // Unlike `performance.now()`, this clock keeps running while the computer sleeps.
  if (response.ok && data) return { data, sentAt, receivedAt: Date.now() };
  return { error: typeof data?.error === 'string' ? data.error : `unexpected response with status ${response.status}` };
}

/** The latest reply for each part of the page. The parts load independently, so that a slow store delays no other. */
const replies = { overview: {}, found: {}, queue: {}, groups: {}, group: {}, jobs: {}, job: {}, errors: {}, schedules: {} };
let updatedAt = null;
/** A paused page loads only what the operator asks for: another view, or the effect of an action. */
let isPaused = false;

/** Whether the view needs its own summary of errors, instead of the overview's. */
const isNarrowed = () => view.queue != null && Object.values(currentFilters()).some(isPresent);

/** The filters of the summary of errors, or `null` if the view has none. */
function summaryFilters() {
  const { path, data } = replies.queue;
  return path === pathOf({ queue: view.queue, kind: 'queue' }) && data ? errorFilters(data.counts) : null;
}

/** The path from which each part is loaded, or `false` if the view doesn't need it. */
function paths() {
  const { queue, group, after, job } = view;
  const root = queue != null && pathOf({ queue, kind: 'queue' });
  const details = replies.queue.path === root ? replies.queue.data : null;
  const summary = isNarrowed() ? summaryFilters() : null;
  return {
    overview: '/overview',
    found: view.find != null && `/jobs/${segment(view.find)}`,
    queue: root,
    groups: details != null && `${root}/groups?limit=${GROUPS_SHOWN}`,
    group: group != null && pathOf({ queue, kind: 'group', name: group }),
    jobs: root && `${root}/jobs?${filterQuery({ ...currentFilters(), after, limit: PAGE_SIZE })}`,
    job: job != null && pathOf({ queue, kind: 'job', name: job }),
    errors: summary != null && `${root}/errors?${filterQuery(summary)}`,
    schedules: details?.schedules > 0 && `${root}/schedules`,
  };
}

/** Loads the parts whose path has changed, and reloads those for which `isStale` returns true. */
function load(isStale = () => false) {
  for (const [part, path] of Object.entries(paths())) {
    const isSame = replies[part].path === path;
    if (isSame && !isStale(replies[part], part)) continue;
    const pending = { ...(isSame ? replies[part] : {}), path, isLoading: true };
    replies[part] = pending;
    if (!path) continue;
    request(path).then(reply => {
      if (replies[part] !== pending) return;
      replies[part] = { ...reply, path, loadedAt: performance.now() };
      if (part === 'found' && reply.data) onFound(reply.data);
      const hasBulkEnded = part === 'overview' && reply.data && onOverview(reply);
      load((_, other) => hasBulkEnded && other !== 'overview');
    });
  }
  render();
}

/** Removes what copying from a log or from this page adds to a name. */
const cleanName = text => unescapeCharacters(text.trim()) || null;

/** Opens the job, if it is certain to be the only one with its id. An id may have spaces around it, so an exact match wins. */
function onFound({ jobs, unsearched }) {
  const find = cleanName(view.find);
  if (jobs.length === 0 && find !== view.find) location.replace(fragmentWith({ find }));
  if (jobs.length === 1 && unsearched.length === 0) location.replace(fragmentWith({ ...openQueue(jobs[0].queue), job: jobs[0].id }));
}

/** Returns whether a bulk action on the open queue has just ended. */
function onOverview({ data: { queues }, sentAt, receivedAt }) {
  const isRunning = () => bulkActions.get(view.queue)?.state === 'running';
  const wasRunning = isRunning();
  for (const { name, bulk } of queues) rememberBulk(name, bulk, sentAt);
  updatedAt = receivedAt;
  return wasRunning && !isRunning();
}

function render() {
  const { overview, queue, groups, job } = replies;
  const trail = focusTrail();
  const queues = { ...overview, data: overview.data?.queues };
  const sections = {
    back: view.queue != null && settings.queues.length > 1 && link(openQueue(null), '‹ All queues'),
    found: foundSection(replies.found),
    rejections: rejectionsSection(queues),
    queues: queuesSection(queues),
    bulk: bulkSection(),
    outages: outagesSection(queues),
    errors: isNarrowed() ? errorsSection(replies.errors, summaryFilters()) : failuresSection(overview),
    schedules: schedulesSection(replies.schedules),
    jobs: jobsSection(replies),
    job: jobSection(job),
    blocked: groupsSection('Blocked groups', groups.data?.blocked, queue.data?.blocked_groups, 'resume'),
    busiest: groups.error
      ? [heading('Groups'), placeholder(groups)]
      : groupsSection('Busiest groups', groups.data?.busiest, queue.data?.groups, 'pause'),
  };
  for (const [id, children] of Object.entries(sections)) {
    byId(id).hidden = !children;
    update(byId(id), children);
  }
  byId('find-group').parentElement.hidden = !queue.data?.groups;
  for (const id of ['find-key', 'find-error']) byId(id).parentElement.hidden = view.queue == null;
  update(byId('status'), statusLine(overview, updatedAt, isPaused));
  update(byId('pause-updates'), isPaused ? 'Resume updates' : 'Pause updates');
  recoverFocus(trail);
}

function countDown() {
  if (!document.hidden && !isPaused) update(byId('schedules'), schedulesSection(replies.schedules));
}

/** The part of the view that each search box shows. */
const SEARCHES = { 'find-key': 'key', 'find-group': 'group', 'find-error': 'error' };

function showView(previous) {
  document.title = viewTitle();
  for (const [id, name] of Object.entries(SEARCHES)) {
    if (view[name] !== previous[name]) byId(id).value = view[name] ?? '';
  }
  load();
}

function onSearch(id, changesFor) {
  byId(id).addEventListener('keydown', ({ key, target }) => {
    if (key !== 'Enter') return;
    const previous = location.hash;
    location.hash = fragmentWith(changesFor(target.value));
    if (location.hash === previous) load(() => true);
  });
}

/** How long a reply stays on the page before it is loaded again, in milliseconds. */
function lifetime(part) {
  if (part === 'overview' || part === 'job') return 0;
  if (part === 'found') return Infinity;
  if (part === 'schedules') {
    const untilRuns = replies.schedules.data?.schedules.map(({ next_run_in }) => 1000 * (next_run_in ?? Infinity)) ?? [];
    return Math.min(LIST_REFRESH_MS, ...untilRuns);
  }
  if (replies[part].error || !(part === 'errors' || (part === 'jobs' && isFiltered()))) return LIST_REFRESH_MS;
  const counts = replies.queue.data?.counts ?? {};
  const jobs = view.state == null ? sum(Object.values(counts), Number) : counts[view.state] ?? MAX_SCANNED;
  return LIST_REFRESH_MS + REFRESH_MS_PER_JOB * Math.min(jobs, MAX_SCANNED);
}

function refresh() {
  if (document.hidden || isPaused) return;
  load((reply, part) => !reply.isLoading && performance.now() - reply.loadedAt >= lifetime(part));
}

function togglePause() {
  isPaused = !isPaused;
  if (!isPaused) return load((reply, part) => !reply.isLoading && part !== 'found');
  // Disowns the refreshes in flight, which would change the page after the click.
  for (const [part, reply] of Object.entries(replies)) {
    if (reply.loadedAt != null) replies[part] = { ...reply, isLoading: false };
  }
  render();
}

onSearch('find-job', text => ({ find: text || null }));
onSearch('find-key', text => ({ ...listOf(null), key: cleanName(text) }));
onSearch('find-group', text => listOf(null, cleanName(text)));
onSearch('find-error', text => ({ error: text.trim() || null, error_pattern: null, after: null }));
byId('pause-updates').addEventListener('click', togglePause);
document.addEventListener('click', event => {
  if (isRepeatedClick(event)) return;
  // The link to the open job changes no address.
  if (view.job != null && event.target.closest('#jobs [aria-current] th > a')) enterJob(focusTrail());
  const data = event.target.closest('[data-target]')?.dataset;
  if (data?.action) perform(data.action, JSON.parse(data.target));
  if (data?.repair) repair(JSON.parse(data.target));
  if (data?.bulk) performInBulk(data.bulk, JSON.parse(data.target));
});
window.addEventListener('hashchange', () => {
  // A question belongs to the view in which it was asked.
  byId('confirmation').close();
  const trail = focusTrail();
  const previous = view;
  view = readView();
  if (view.after != null && view.after === replies.jobs.data?.next) previousPages.set(view.after, previous.after);
  showView(previous);
  if (view.queue !== previous.queue || view.find != null) scrollTo(0, 0);
  if (view.job != null && view.job !== previous.job) enterJob(trail);
  if (view.job == null) leaveJob(trail);
});
window.addEventListener('pagehide', () => byId('confirmation').close());
document.addEventListener('visibilitychange', refresh);
setInterval(refresh, REFRESH_MS);
setInterval(countDown, COUNTDOWN_MS);

update(byId('title'), label(settings.title));
byId('read-only').hidden = settings.allow_actions;
showView({});
document.querySelector('header').hidden = false;
byId('no-script').remove();

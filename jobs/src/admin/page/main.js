// Loads the data, and refreshes it.

const REFRESH_MS = 2000;
/** Longer than the service waits for a store, so that its error message arrives. */
const TIMEOUT_MS = 15_000;
/** The parts that read many jobs are refreshed less often. */
const SLOW_REFRESH_MS = 15_000;
const PAGE_SIZE = 25;
const GROUPS_SHOWN = 10;

/** The service may be mounted anywhere, and its page opened with or without a trailing slash. */
const base = location.origin + location.pathname.replace(/\/+$/, '');

/** Resolves to `{ data }` or `{ error }`. */
async function request(path, options) {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const response = await fetch(base + path, { signal, ...options }).catch(() => null);
  if (!response) return { error: 'the server does not respond' };
  const data = await response.json().catch(() => null);
  if (response.ok && data) return { data };
  return { error: typeof data?.error === 'string' ? data.error : `unexpected response with status ${response.status}` };
}

/** The latest reply for each part of the page. The parts load independently, so that a slow store delays no other. */
const replies = { queues: {}, queue: {}, groups: {}, group: {}, jobs: {}, job: {}, errors: {}, bulk: {}, schedules: {} };
let updatedAt = null;

/** The filters of the summary of errors, or `null` if the view has none. */
function summaryFilters() {
  const { path, data } = replies.queue;
  const isSupported = data?.features[view.state === 'delayed' ? 'lifecycle' : 'control'];
  return path === pathOf({ queue: view.queue, kind: 'queue' }) && isSupported ? errorFilters(data.counts) : null;
}

/** The path from which each part is loaded, or `false` if the view doesn't need it. */
function paths() {
  const { queue, group, after, job } = view;
  const root = pathOf({ queue, kind: 'queue' });
  const details = replies.queue.path === root ? replies.queue.data : null;
  const hasGroups = details?.features.groups === true;
  const summary = summaryFilters();
  return {
    queues: '/queues',
    queue: root,
    groups: hasGroups && `${root}/groups?limit=${GROUPS_SHOWN}`,
    group: group != null && pathOf({ queue, kind: 'group', name: group }),
    jobs: `${root}/jobs?${toQuery({ ...currentFilters(), after, limit: PAGE_SIZE })}`,
    job: job != null && pathOf({ queue, kind: 'job', name: job }),
    errors: summary != null && `${root}/errors?${toQuery(summary)}`,
    bulk: `${root}/bulk`,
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
      if (part === 'queues' && reply.data) onQueues(reply.data);
      const hasBulkEnded = part === 'bulk' && reply.data && onBulk(reply.data.bulk);
      load((_, other) => hasBulkEnded && other !== 'bulk');
    });
  }
  render();
}

/** A page that was opened without a view starts at the queue that needs attention most. */
function onQueues(queues) {
  const [first] = byUrgency(queues.filter(queue => queue.error == null));
  if (!updatedAt && !location.hash && first && first.name !== view.queue) {
    history.replaceState(null, '', fragmentWith({ queue: first.name }));
    view = readView();
  }
  updatedAt = new Date();
}

/** Returns whether the action has just ended. */
function onBulk(bulk) {
  const isRunning = () => bulkActions.get(view.queue)?.state === 'running';
  const wasRunning = isRunning();
  rememberBulk(view.queue, bulk);
  return wasRunning && !isRunning();
}

function render() {
  const { queues, queue, groups, job } = replies;
  const sections = {
    rejections: rejectionsSection(queues),
    queues: queuesSection(queues),
    bulk: bulkSection(bulkActions.get(view.queue)),
    errors: errorsSection(replies.errors, summaryFilters()),
    schedules: schedulesSection(replies.schedules),
    jobs: jobsSection(replies),
    job: jobSection(job, queue.data?.features),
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
  if (queues.error) update(byId('status'), icon('bad'), 'No data');
  else if (updatedAt) update(byId('status'), icon('fine'), `Live, as of ${clock.format(updatedAt)}`);
}

function onSearch(id, changesFor) {
  byId(id).addEventListener('keydown', ({ key, target }) => {
    if (key === 'Enter') location.hash = fragmentWith(changesFor(target.value || null));
  });
}

function refresh() {
  const isFiltered = [view.key, view.error, view.error_pattern, view.delay_reason].some(isPresent);
  const isSlow = part => part === 'errors' || (part === 'jobs' && isFiltered);
  const isRecent = reply => performance.now() - reply.loadedAt < SLOW_REFRESH_MS;
  if (!document.hidden) load((reply, part) => !reply.isLoading && !(isSlow(part) && isRecent(reply)));
}

onSearch('find-job', job => ({ job }));
onSearch('find-group', group => listOf(null, group));
onSearch('find-error', error => ({ error, error_pattern: null, after: null }));
for (const id of ['accept', 'decline']) byId(id).addEventListener('click', () => byId('confirmation').close(id));
document.addEventListener('click', ({ target }) => {
  const data = target.closest('[data-target]')?.dataset;
  if (data?.action) perform(data.action, JSON.parse(data.target));
  if (data?.bulk) performInBulk(data.bulk, JSON.parse(data.target));
});
window.addEventListener('hashchange', () => {
  const previous = view;
  view = readView();
  load();
  if (view.job != null && view.job !== previous.job) byId('job').scrollIntoView({ block: 'nearest' });
});
document.addEventListener('visibilitychange', refresh);
setInterval(refresh, REFRESH_MS);

document.title = printable(settings.title);
update(byId('title'), label(settings.title));
byId('read-only').hidden = settings.allow_actions;
load();

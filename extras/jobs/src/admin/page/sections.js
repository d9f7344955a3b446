// The sections of the page. Each gets replies of the form `{ data }` or `{ error }`, or `{}` while they load.

const COUNTED_STATES = ['waiting', 'running', 'delayed', 'dead'];

/** What a section shows in place of its data. */
const placeholder = ({ error }) => note(error ? flag('bad', capitalize(printable(error))) : 'Loading…');

/** Columns with the number of jobs in each state. Each number links to its jobs. */
function countColumns(listFor) {
  return COUNTED_STATES.map(state => ({
    title: capitalize(state),
    wide: state === 'running' || state === 'delayed',
    cell(item) {
      const count = item.counts?.[state];
      if (!count) return create('span', { class: 'muted' }, count ?? NONE);
      return link(listFor(item, state), formatCount(count), { class: state === 'dead' && 'bad' });
    },
  }));
}

const QUEUES_SHOWN = 15;

/** Greater for a queue that needs attention sooner, and 0 for one that needs none. */
function urgency(queue) {
  const problems = [queue.longest_running != null, queue.paused, queue.behind, queue.counts?.dead > 0, queue.failing,
    queue.error != null, queue.rejects_pushes != null || wasRejected(queue)];
  return problems.lastIndexOf(true) + 1;
}

/** Ties go to more dead jobs, and then to more delayed ones. Only the order of magnitude counts, so that rows seldom move. */
function byUrgency(queues) {
  const magnitude = (queue, state) => String(queue.counts?.[state] ?? 0).length;
  const compare = (a, b, state) => magnitude(b, state) - magnitude(a, state);
  return [...queues].sort((a, b) => urgency(b) - urgency(a) || compare(a, b, 'dead') || compare(a, b, 'delayed'));
}

/** Tells the delayed jobs that have failed from those that are meant to wait. */
function delayColumns() {
  const cell = (queue, count, delay_reason, style) => {
    const isPartial = queue.scan.truncated && sum(Object.values(queue.delay_reasons), Number) < queue.counts.delayed;
    const text = formatCount(count) + (isPartial ? '+' : '');
    return text === '0' ? create('span', { class: 'muted' }, text) : link({ ...openQueue(queue.name, 'delayed'), delay_reason }, text, { class: count > 0 && style });
  };
  const column = (title, name, style) => ({
    title,
    wide: !style,
    cell: queue => queue.delay_reasons ? cell(queue, queue.delay_reasons[name], name, style) : create('span', { class: 'muted' }, NONE),
  });
  return [column('Scheduled', 'scheduled'), column('Sleeping', 'sleeping'), column('Snoozed', 'snoozed'), column('Failing', 'awaiting_retry', 'notable')];
}

const longestRunning = ({ id, running_for }, changes) =>
  ['Longest running: ', link({ ...changes, job: id }, label(id)), `, for ${formatTime(running_for)}`];

function queuesSection(queues) {
  if (!queues.data) return [heading('Queues'), placeholder(queues)];
  const listFor = (queue, state) => openQueue(queue.name, state);
  const unexplained = queue => queue.delay_reasons?.unknown ?? queue.counts?.delayed;
  const name = queue => [
    link(listFor(queue, null), label(queue.name)),
    queue.rejects_pushes != null && tag(flag('bad', 'full')),
    queue.paused && tag(flag('notable', 'paused')),
    queue.behind && tag(flag('notable', `${formatTime(queue.delay)} behind`)),
    unexplained(queue) > 0 && tag(link(listFor(queue, 'delayed'), `${formatCount(unexplained(queue))} delayed`)),
    queue.blocked_groups > 0 && tag(plural(queue.blocked_groups, 'blocked group')),
    queue.schedules > 0 && tag(plural(queue.schedules, 'schedule')),
    // An open queue shows this above its jobs.
    view.queue == null && queue.longest_running && reason(longestRunning(queue.longest_running, listFor(queue, 'running'))),
    queue.error && reason(flag('bad', printable(queue.error))),
  ];
  const button = queue =>
    !queue.error && actionButton(queue.paused ? 'resume' : 'pause', 'queue', queue.name);
  const [waiting, running, , dead] = countColumns(listFor);
  const columns = [
    { title: 'Name', cell: name },
    waiting, running, ...delayColumns(), dead,
    { title: 'Behind by', wide: true, cell: queue => create('span', { class: queue.delay == null && 'muted' }, formatTime(queue.delay)) },
    buttonColumn(button),
  ];
  if (view.queue != null) return table(columns, queues.data.filter(isInView), nameOf);
  const all = byUrgency(queues.data);
  const few = all.filter((queue, index) => index < QUEUES_SHOWN || urgency(queue) > 0);
  const toggle = toggleLink('all', `Show all ${all.length}`);
  return [heading('Queues', few.length < all.length && toggle), table(columns, view.all ? all : few, nameOf)];
}

function groupState(group) {
  if (group.paused) return flag('notable', 'paused');
  return group.blocked_for != null && flag('notable', `blocked for ${formatTime(group.blocked_for)}`);
}

function groupButtons(group) {
  const isBlocked = group.paused || group.blocked_for != null;
  return [
    !group.paused && actionButton('pause', 'group', group.name, 'Pause group'),
    isBlocked && actionButton('resume', 'group', group.name, 'Resume group'),
  ];
}

/** `action` is the button of a group that is not paused. Returns `null` if there is nothing to show. */
function groupsSection(title, groups, total, action) {
  if (!groups?.length) return null;
  const listFor = (group, state) => listOf(state, group.name);
  const columns = [
    { title: 'Name', cell: group => [link(listFor(group, null), label(group.name)), reason(groupState(group))] },
    ...countColumns(listFor),
    buttonColumn(group => actionButton(group.paused ? 'resume' : action, 'group', group.name)),
  ];
  const shown = total > groups.length ? `${groups.length} of ${formatCount(total)}` : groups.length;
  return [
    heading([title, ' ', create('small', {}, shown)]),
    table(columns, groups, nameOf, group => group.name === view.group),
  ];
}

function stateTabs(counts) {
  // A job that has ended belongs to no group.
  const states = [null, ...COUNTED_STATES, ...(view.group ? [] : ['succeeded', 'cancelled'])];
  const tabs = states.map(state => {
    const count = counts?.[state];
    const text = [capitalize(stateName(state) ?? 'unfinished'), count != null && create('small', {}, ` ${formatCount(count)}`)];
    const list = { ...listOf(state, view.group), key: view.key, error: view.error };
    return link(list, text, { 'aria-current': state === view.state });
  });
  return create('nav', { 'aria-label': 'States' }, tabs);
}

function reasonTabs() {
  const tabs = [[null, 'any reason'], ...Object.entries(DELAY_REASONS)].map(([delay_reason, text]) =>
    link({ delay_reason, error_pattern: null, after: null }, capitalize(text), { 'aria-current': delay_reason === view.delay_reason }));
  return create('nav', { 'aria-label': 'Reasons' }, tabs);
}

/** The filters that have no tab or title of their own. */
function activeFilters() {
  const pairs = describeFilters({ ...currentFilters(), group: null, delay_reason: null });
  const clear = link({ key: null, error: null, error_pattern: null, after: null }, 'Clear filters');
  return pairs.length > 0 && create('div', { class: 'filters' }, facts(pairs), clear);
}

const isDeadUndo = job => job.cancelling && job.state === 'dead';

/** A job that sleeps or is snoozed has got past its last error. */
const errorStyle = job => (['sleeping', 'snoozed'].includes(job.delay_reason) ? 'muted' : 'bad');

function jobState(job) {
  if (isDeadUndo(job)) return flag('bad', 'dead: undo failed');
  if (job.cancelling) return flag('notable', 'cancelling');
  switch (job.state) {
    case 'dead': return flag('bad', job.dead_for == null ? 'dead' : `dead for ${formatTime(job.dead_for)}`);
    case 'succeeded': return flag('fine', 'succeeded');
    case 'running': return job.running_for == null ? 'running' : `running for ${formatTime(job.running_for)}`;
    case 'delayed': return job.due_in == null ? 'delayed' : `due in ${formatTime(job.due_in)}`;
    default: return stateName(job.state);
  }
}

const hasEnded = job => !COUNTED_STATES.includes(job.state);

function jobsTable(jobs) {
  const name = job => [
    link({ job: job.id }, label(job.id)),
    job.group != null && !view.group && tag(label(job.group)),
    job.priority !== 'normal' && tag(`${job.priority} priority`),
    job.last_error != null && reason(create('span', { class: errorStyle(job) }, printable(job.last_error))),
  ];
  const remark = content => content && create('p', {}, create('small', {}, content));
  const state = job => [jobState(job), remark(DELAY_REASONS[job.delay_reason]), remark(job.progress != null && progressBar(job.progress))];
  const hasDetails = !jobs.every(hasEnded);
  const columns = [
    { title: 'Id', cell: name },
    { title: 'State', cell: state },
    hasDetails && { title: 'Attempts', wide: true, cell: job => formatCount(job.attempts) },
    hasDetails && { title: 'Age', wide: true, cell: job => formatTime(job.age) },
  ];
  return table(columns, jobs, job => job.id, job => job.id === view.job);
}

/** The cursor of the page before each page that was reached from here. */
const previousPages = new Map();

function pageLinks({ next }) {
  const previous = view.after && previousPages.get(view.after);
  return create('p', { class: 'buttons pages' },
    view.after != null && link({ after: null }, 'First page', { rel: 'first' }),
    previous != null && link({ after: previous }, 'Previous page', { rel: 'prev' }),
    next != null && link({ after: next }, 'Next page', { rel: 'next', 'data-key': 'next' }));
}

function jobsSection({ queue, group, jobs }) {
  if (view.queue == null) return null;
  const age = (performance.now() - jobs.loadedAt) / 1000;
  const longest = !view.group && queue.data?.longest_running;
  const counts = (view.group ? group : queue).data?.counts;
  const none = isFiltered() ? 'No job matches the filters.' : 'No jobs';
  const empty = jobs.data?.next ? 'No matches so far. The next page may have some.' : none;
  return [
    heading(['Jobs in ', scopeName(), age >= STALE_SECONDS && tag(`read ${formatTime(age)} ago`)], view.group != null && link(listOf(view.state), 'All groups')),
    group.data && create('p', { class: 'buttons' }, groupState(group.data), groupButtons(group.data)),
    longest && note(longestRunning(longest)),
    stateTabs(counts),
    view.state === 'delayed' && queue.data && reasonTabs(),
    activeFilters(),
    jobs.data?.jobs.length > 0 && create('p', { class: 'buttons' }, listButtons(jobs.data, counts)),
    jobs.data ? [jobs.data.jobs.length ? jobsTable(jobs.data.jobs) : note(empty), pageLinks(jobs.data)] : placeholder(jobs),
  ];
}

/** Indents JSON, unless parsing would change it, as it does with large integers. */
function indent(text) {
  try {
    const value = JSON.parse(text);
    return JSON.stringify(value) === text ? JSON.stringify(value, null, 2) : text;
  } catch {
    return text;
  }
}

/** Lets the keyboard reach an element that may scroll. */
const SCROLLS = { tabindex: 0 };

/** A payload, a result, or the value of a step, as a `pre` or `code` element. */
function content({ size, text, hex, truncated }, type) {
  const shown = text == null ? hex.replace(/..(?!$)/g, '$& ') : printable(type === 'pre' ? indent(text) : text);
  return create(type, type === 'pre' ? SCROLLS : {}, shown, truncated && `… (${formatSize(size)} in total)`);
}

function jobFacts(reply) {
  const job = reply.data;
  const isActive = !hasEnded(job);
  return facts([
    ['State', [jobState(job), job.has_successor && ', with a replacement queued behind it']],
    ['Reason', DELAY_REASONS[job.delay_reason] ?? (job.displaced && 'displaced by the next run of its schedule')],
    ['Progress', job.progress != null && progressBar(job.progress)],
    ['Attempts', isActive && formatCount(job.attempts)],
    ['Pushed', job.age != null && timeAgo(job.age, reply)],
    ['Group', job.group != null && link(listOf(null, job.group), label(job.group))],
    ['Key', job.key != null && link({ ...listOf(null), key: job.key }, label(job.key))],
    ['Priority', job.priority !== 'normal' && job.priority],
    ['Timeout', job.timeout != null && formatTime(job.timeout)],
    ['Cursor', job.has_cursor && (job.cursor ? content(job.cursor, 'code') : 'stored')],
    ['Result', job.result_evicted && 'evicted to make room for newer results'],
  ]);
}

function stepRow({ name, value, wakes_in }) {
  if (wakes_in > 0) return [label(name), `sleeps for another ${formatTime(wakes_in)}`];
  return [[icon('fine'), label(name)], value ? content(value, 'code') : create('small', {}, wakes_in == null ? 'completed' : 'slept')];
}

function jobSection(reply) {
  if (view.job == null) return null;
  const top = heading(['Job ', label(view.job)], link({ job: null }, 'Close'));
  const job = reply.data;
  if (!job) return [top, placeholder(reply)];
  const part = (title, body) => body && create('div', { 'data-key': title }, create('h3', {}, title), body);
  const headers = Object.entries(job.headers ?? {}).map(([name, value]) => [label(name), create('code', {}, label(value))]);
  const canRestart = job.state === 'dead' && !job.cancelling && (job.steps.length > 0 || job.has_cursor);
  return [
    top,
    jobFacts(reply),
    job.state === 'cancelled' && note('Its data has been deleted, and only its id is remembered for a while.'),
    isDeadUndo(job) && note('This job was cancelled, and undoing its steps failed. Fix the cause, then retry the undo. ',
      'It can’t be restarted, because that would delete the record of what has to be undone.'),
    create('p', { class: 'buttons' },
      job.state === 'dead' && actionButton('retry', 'job', job.id, job.cancelling ? 'Retry the undo' : 'Retry'),
      job.state === 'delayed' && actionButton('run_now', 'job', job.id),
      canRestart && actionButton('restart', 'job', job.id, 'Restart from the first step'),
      !hasEnded(job) && !job.cancelling && actionButton('cancel', 'job', job.id, 'Cancel job'),
      job.state === 'dead' && actionButton('remove', 'job', job.id, 'Remove job')),
    part('Last error', job.last_error != null && create('pre', { ...SCROLLS, class: errorStyle(job) }, printable(job.last_error))),
    part('Recent attempts', job.history.length > 0 && historyTable(reply)),
    part('Steps', job.steps.length > 0 && facts(job.steps.map(stepRow), { ...SCROLLS, class: 'steps' })),
    part('Result', job.result && content(job.result, 'pre')),
    part('Payload', job.payload && content(job.payload, 'pre')),
    part('Headers', headers.length > 0 && facts(headers)),
    job.payloads_hidden && note(create('small', {}, 'This service hides payloads, results, headers and the values of steps.')),
  ];
}

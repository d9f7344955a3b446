// The sections with which an operator finds a cause and repairs its jobs.

/** How long a rejected push and the end of a bulk action stay on the page, in seconds. */
const NEWS_SECONDS = 120;
const ERRORS_SHOWN = 10;
/** If this many replies in a row don't know about a bulk action, its instance has probably stopped. */
const MAX_MISSED = 15;

const wasRejected = queue => queue.last_rejection != null && queue.last_rejection.ago < NEWS_SECONDS;

function rejectionsSection(queues) {
  const line = queue => {
    const { name, rejects_pushes, last_rejection } = queue;
    const [what, why] = rejects_pushes != null
      ? [' rejects new jobs: ', rejects_pushes]
      : [' recently rejected a job: ', last_rejection.error];
    const hasTooManyDead = why.includes('dead jobs');
    const list = openQueue(name, hasTooManyDead ? 'dead' : null);
    const advice = hasTooManyDead && ' Retry or remove dead jobs to make room.';
    return create('p', { 'data-key': name }, icon('bad'), link(list, label(name)), what, printable(why), '.', advice);
  };
  const full = queues.data?.filter(queue => queue.rejects_pushes != null || wasRejected(queue));
  return full?.length ? full.map(line) : null;
}

/** The filters whose jobs are grouped by error, or `null` if the view has no such jobs. */
function errorFilters(counts) {
  const { state, group, key, error, delay_reason } = view;
  if (state === 'delayed' && counts?.delayed > 0 && [null, 'awaiting_retry'].includes(delay_reason)) {
    return { state, group, key, error, delay_reason: 'awaiting_retry' };
  }
  return [null, 'dead'].includes(state) && counts?.dead > 0 ? { state: 'dead', group, key, error } : null;
}

function errorsSection(reply, filters) {
  if (!filters || reply.data?.errors.length === 0) return null;
  const isDead = filters.state === 'dead';
  const top = heading([isDead ? 'Dead jobs in ' : 'Jobs awaiting a retry in ', scopeName(), ', by error']);
  if (!reply.data) return [top, placeholder(reply)];
  const { errors, others, truncated } = reply.data;
  const count = ({ count }) => formatCount(count) + (truncated ? '+' : '');
  const filtersOf = error => ({ ...filters, error_pattern: error.pattern });
  // An empty parameter selects nothing.
  const message = error => error.pattern === '' ? create('span', { class: 'muted' }, 'No message') : [
    link({ ...filtersOf(error), after: null }, printable(error.pattern), { class: 'message' }),
    reason(create('span', { class: 'muted' }, 'As in ', link({ job: error.example_id }, label(error.example_id)),
      error.example !== error.pattern && `: ${printable(error.example)}`)),
  ];
  const buttons = error => error.pattern !== '' && create('span', { class: 'row-buttons' }, isDead
    ? [bulkButton('retry', filtersOf(error), `Retry all ${count(error)}`), bulkButton('remove', filtersOf(error), `Remove all ${count(error)}`)]
    : bulkButton('run_now', filtersOf(error), `Run all ${count(error)} now`));
  const columns = [
    { title: 'Error', cell: message },
    { title: 'Jobs', cell: error => [count(error), create('span', { class: 'narrow' }, error.count === 1 ? ' job' : ' jobs')] },
    buttonColumn(buttons),
  ];
  const shown = inStableOrder(reply.path, errors, ERRORS_SHOWN);
  const rest = others + sum(errors.filter(error => !shown.includes(error)), error => error.count);
  return [
    top,
    table(columns, shown, patternOf, error => error.pattern === view.error_pattern),
    rest > 0 && note(`Other errors: ${plural(rest, 'job')}`),
    truncated && note('There are too many jobs to read them all. Later ones may have other errors.'),
  ];
}

/** How many jobs the list has on all of its pages. For a long list with filters, it is a lower bound. */
function listCount({ jobs, next }, counts) {
  if (view.after == null && next == null) return formatCount(jobs.length);
  const total = !isFiltered() && counts?.[view.state];
  return total ? formatCount(total) : `${jobs.length}+`;
}

/** The buttons for all jobs of the list, on whichever page they are. */
function listButtons(page, counts) {
  const filters = currentFilters();
  const all = `all ${listCount(page, counts)}`;
  return [
    view.state === 'dead' && [bulkButton('retry', filters, `Retry ${all}`), bulkButton('remove', filters, `Remove ${all}`)],
    view.state === 'delayed' && view.delay_reason != null && bulkButton('run_now', filters, `Run ${all} now`),
    ['waiting', 'delayed', 'dead'].includes(view.state) && bulkButton('cancel', filters, `Cancel ${all}`),
  ];
}

/** Pairs of a filter's title and its value. */
function describeFilters({ group, key, error, error_pattern, delay_reason }) {
  const pairs = [['Group', group], ['Key', key], ['Error contains', error], ['Error', error_pattern],
    ['Reason', delay_reason && (DELAY_REASONS[delay_reason] ?? delay_reason)]];
  return pairs.filter(([, value]) => value != null).map(([title, value]) => [title, label(value)]);
}

function bulkSection() {
  const lines = settings.queues.map(queue => bulkLine(queue, bulkActions.get(queue))).filter(isPresent);
  return lines.length > 0 ? lines : null;
}

function bulkLine(queue, bulk) {
  const isOld = bulk?.state !== 'failed' && bulk?.ended_ago > NEWS_SECONDS;
  if (!bulk || isOld) return null;
  const { action, state, total, done, changed, error } = bulk;
  const { doing, done: verb } = BULK_ACTIONS[action];
  if (state === 'running' && bulk.missed >= MAX_MISSED) {
    return create('p', { 'data-key': queue }, icon('notable'), 'The bulk action in ', label(queue),
      ` is no longer reported, after ${plural(done, 'job')}. If its instance has stopped, run it again for the rest.`);
  }
  if (state === 'running') {
    const text = total == null ? 'Selecting jobs' : `${doing} ${plural(total, 'job')}`;
    return create('p', { 'data-key': queue, class: 'buttons' },
      create('span', {}, text, ' in ', label(queue), total > 0 && `: ${formatCount(done)} done`),
      total > 0 && create('span', {}, progressBar(done / total)),
      actionButton('stop', 'bulk action', queue));
  }
  if (state === 'refused') {
    return create('p', { 'data-key': queue }, icon('notable'), 'Nothing was changed in ', label(queue), `: ${printable(error)}.`);
  }
  const result = [`${verb} ${plural(changed, 'job')} in `, label(queue), '.'];
  if (state === 'finished') {
    return create('p', { 'data-key': queue }, icon('fine'), result, done > changed && ` ${formatCount(done - changed)} no longer matched.`);
  }
  const why = state === 'failed' ? ` Then the action failed: ${printable(error)}.` : ' Then the action was stopped.';
  return create('p', { 'data-key': queue }, icon(state === 'failed' ? 'bad' : 'notable'), result, why, ' Run it again for the rest.');
}

function schedulesSection(reply) {
  if (!reply.path) return null;
  if (!reply.data) return [heading('Schedules'), placeholder(reply)];
  const elapsed = (Date.now() - reply.receivedAt) / 1000;
  const date = seconds => seconds != null && create('p', {}, create('small', {}, calendar.format(1000 * seconds)));
  const countdown = seconds => (seconds > 0 ? `Next run in ${formatTime(seconds)}` : 'The next run is due');
  const name = ({ name, expression, time_zone, next_run_in, next_run_at }) => [
    label(name),
    reason(create('code', { class: 'muted' }, printable(`${expression} ${time_zone}`))),
    reason(next_run_in == null ? 'No further runs' : countdown(next_run_in - elapsed)),
    date(next_run_at),
  ];
  const lastRun = ({ last_run, last_run_ago, last_run_at }) => last_run
    ? [
      link({ job: last_run.id }, stateName(last_run.state), { class: last_run.last_error != null && 'bad' }),
      create('p', {}, create('small', {}, `${formatTime(last_run_ago + elapsed)} ago`)),
      date(last_run_at),
    ]
    : create('span', { class: 'muted' }, NONE);
  const columns = [
    { title: 'Name', cell: name },
    { title: 'Last run', style: 'last-run', cell: lastRun },
    buttonColumn(({ name }) => actionButton('trigger', 'schedule', name)),
  ];
  return [heading('Schedules'), table(columns, reply.data.schedules, nameOf)];
}

function historyTable(reply) {
  const outcome = ({ outcome, error }) =>
    [capitalize(outcome), error != null && reason(create('span', { class: 'bad' }, printable(error)))];
  const columns = [
    { title: 'Outcome', cell: outcome },
    { title: 'Started', cell: ({ started_ago }) => started_ago == null ? NONE : timeAgo(started_ago, reply) },
    { title: 'Ran for', cell: ({ duration }) => duration > 0 && duration < 1 ? `${Math.round(1000 * duration)} ms` : formatTime(duration) },
  ];
  const keyOf = ({ outcome, duration, error }) => JSON.stringify([outcome, duration, error]);
  return table(columns, [...reply.data.history].reverse(), keyOf);
}

// The title of the view, and the status, which says how far the numbers on the page can be trusted.

/** Numbers that are this old say so. */
const STALE_SECONDS = 30;

/** The time since the least recent counts in the view were read from their store, as of the reply. */
const countsAge = overview => Math.max(0, ...overview.data.queues.filter(isInView).map(queue => queue.counts_ago ?? 0));

/** `lastReceivedAt` is the time of the latest overview that had data. */
function statusLine(overview, lastReceivedAt, isPaused) {
  if (!overview.data) {
    const state = overview.error ? flag('bad', 'No data', lastReceivedAt && ` since ${clock.format(lastReceivedAt)}`) : 'Loading…';
    return [state, isPaused && ', paused'];
  }

  const countedAt = overview.receivedAt - 1000 * countsAge(overview);
  const asOf = `, as of ${clock.format(countedAt)}`;
  if (isPaused) return [flag('notable', 'Paused'), asOf];

  const queues = overview.data.queues.filter(isInView);
  const unread = queues.filter(queue => queue.error != null).length;
  const age = (Date.now() - countedAt) / 1000;
  const which = unread < queues.length && ` of ${unread} of ${plural(queues.length, 'queue')}`;
  const problems = [
    unread > 0 && flag('bad', 'Can’t read the store', which),
    age >= STALE_SECONDS && flag('notable', `Counts up to ${formatTime(age)} old`),
  ].filter(isPresent);
  return problems.length > 0 ? [joined(problems), asOf] : [icon('fine'), 'Live', asOf];
}

/** Tells tabs, and entries in the history, apart. The most specific part comes first. */
function viewTitle() {
  const { queue, state, group, key, error, error_pattern, delay_reason, job, find } = view;
  const parts = [
    find != null && `Search for ${find}`,
    job != null && `Job ${job}`,
    key != null && `Key ${key}`,
    error_pattern ?? error,
    state != null && capitalize(`${stateName(state)} jobs`),
    DELAY_REASONS[delay_reason],
    group != null && `Group ${group}`,
    queue,
    settings.title,
  ];
  return printable(parts.filter(isPresent).join(' · '));
}

// The table of errors across all queues, its repair, and the search for a job.

/** How many errors one repair may name. */
const MAX_REPAIRED = 20;

const sum = (items, count) => items.reduce((total, item) => total + count(item), 0);
const joined = items => items.map((item, index) => [index > 0 && ', ', item]);

/** The errors of the open queue, or of all. Each has a share for every queue in which it occurs. */
function failuresOf({ errors, queues }) {
  const share = part => ({ ...part, queue: queues.find(queue => queue.name === part.name) });
  return errors
    .map(error => ({ ...error, shares: error.queues.filter(isInView).map(share) }))
    .filter(error => error.shares.length > 0);
}

const isInView = ({ name }) => view.queue == null || name === view.queue;
const isRecentError = error => error.shares.some(share => share.recent);

/** While some queues have yet to be read, the most urgent errors may be missing, so the order is not settled. */
function shownFailures(errors, queues) {
  const isSettled = !queues.some(queue => queue.scan.pending);
  return inStableOrder([view.queue, view.all_errors], errors, view.all_errors ? Infinity : ERRORS_SHOWN, isSettled);
}

/** An empty pattern selects nothing. */
function repairable({ pattern, shares }) {
  return pattern === '' ? 0 : sum(shares, share => share.dead + share.awaiting_retry);
}

const mayHaveMore = error => error.shares.some(share => share.queue.scan.truncated);
const repairCount = error => formatCount(repairable(error)) + (mayHaveMore(error) ? '+' : '');

function shareLine({ name, queue, dead, awaiting_retry, recent }, pattern) {
  const list = (state, delay_reason = null) => ({ ...openQueue(name, state), delay_reason, error_pattern: pattern || null });
  const counts = [
    awaiting_retry > 0 && link(list('delayed', 'awaiting_retry'), `${formatCount(awaiting_retry)} awaiting a retry`, { class: 'notable' }),
    dead > 0 && link(list('dead'), `${formatCount(dead)} dead`, { class: recent ? 'bad' : 'muted' }),
  ];
  return create('p', { 'data-key': name }, link(openQueue(name), label(name), { class: 'name' }), queue.paused && ' (paused)', ' ',
    joined(counts.filter(isPresent)));
}

function failureAge(error) {
  if (error.shares.some(share => share.awaiting_retry > 0)) return flag('bad', 'Failing');
  const ago = Math.min(...error.shares.map(share => share.last_death_ago ?? Infinity));
  const text = ago === Infinity ? 'Dead' : ['Last died ', timeAgo(ago, replies.overview)];
  return isRecentError(error) ? flag('bad', text) : create('span', { class: 'muted' }, text);
}

/**
 * Lists don't say when an attempt failed, so this is a range: no earlier than the oldest job's push, and no later than the
 * first death. Jobs that have since succeeded or been removed don't count.
 */
function firstSeen({ shares }, overview) {
  const longest = times => (times.some(isPresent) ? Math.max(...times.filter(isPresent)) : null);
  const latest = longest(shares.map(share => share.first_death_ago));
  const earliest = longest([latest, ...shares.map(share => share.oldest_age)]);
  if (earliest == null) return null;

  const line = (text, title) => create('p', {}, create('small', { title }, `First seen ${text} ago`));
  const [from, to] = [formatTime(earliest), formatTime(latest)];
  if (latest == null) return line(`up to ${from}`, `Not before ${dateOf(earliest, overview)}`);
  const dates = `Between ${dateOf(earliest, overview)} and ${dateOf(latest, overview)}`;
  return line(from === to ? from : `${to} to ${from}`, dates);
}

/** What the table may be missing, so that an empty one is never mistaken for good news. */
function gapsIn(queues) {
  const gap = (level, text, applies) => {
    const names = queues.filter(applies).map(({ name }) => link(openQueue(name), label(name)));
    return names.length > 0 && note(level ? flag(level, text) : text, ' ', joined(names));
  };
  const failures = new Set(queues.map(queue => queue.scan.error).filter(isPresent));
  return [
    ...[...failures].map(error => gap('bad', `Can’t read the errors (${printable(error)}):`, ({ scan }) => scan.error === error)),
    gap('notable', 'The store doesn’t say whether some delayed jobs have failed:',
      queue => queue.delay_reasons?.unknown > 0),
    gap(null, 'Still reading:', ({ scan }) => scan.pending),
    gap('notable', 'Too many jobs to read them all, so there may be more errors:', ({ scan }) => scan.truncated && !scan.error),
  ].filter(isPresent);
}

/** Behind a circuit breaker, an outage may snooze jobs instead of failing them. */
function snoozedNote(queues) {
  const links = queues.filter(queue => queue.delay_reasons?.snoozed > 0).map(({ name, delay_reasons }) =>
    link({ ...openQueue(name, 'delayed'), delay_reason: 'snoozed' }, [`${formatCount(delay_reasons.snoozed)} in `, label(name)]));
  return links.length > 0 && note('Snoozed jobs don’t count as errors: ', joined(links));
}

/** The groups whose jobs `wait_out_outages` has postponed. Returns `null` if there are none. */
function outagesSection({ data = [] }) {
  const queues = data.filter(queue => isInView(queue) && queue.outages != null);
  const groups = queues.flatMap(queue => queue.outages.groups.map(group => ({ ...group, queue })))
    .filter(group => view.group == null || group.name === view.group);
  if (groups.length === 0) return null;

  const others = view.group == null ? sum(queues, queue => queue.outages.others) : 0;
  const name = ({ queue, name, example_id, example }) => [
    link({ ...openQueue(queue.name), group: name }, [label(queue.name), name != null && [' › ', label(name)]]),
    reason([create('span', { class: 'bad' }, printable(example)), ' ',
      create('span', { class: 'muted' }, 'in ', link({ ...openQueue(queue.name), job: example_id }, label(example_id)))]),
  ];
  const jobs = ({ queue, name, awaiting_retry }) => link(
    { ...openQueue(queue.name, 'delayed'), group: name, delay_reason: 'awaiting_retry' },
    formatCount(awaiting_retry) + (queue.scan.truncated ? '+' : ''));
  return [
    heading('Waiting out an outage'),
    table([{ title: 'Group', cell: name }, { title: 'Jobs', cell: jobs }], groups, group => JSON.stringify([group.queue.name, group.name])),
    note(others > 0 && `Not shown: ${plural(others, 'group')}. `, 'These jobs keep their attempts, and resume by themselves.'),
  ];
}

function failuresSection(overview) {
  if (!overview.data) return [heading('Errors'), placeholder(overview)];
  const errors = failuresOf(overview.data);
  const queues = overview.data.queues.filter(isInView);
  if (queues.length === 0) return null;
  const gaps = gapsIn(queues);
  const others = sum(queues, queue => queue.scan.others);
  // A list is read only if the counts say that it has jobs, so old counts can hide errors too.
  const age = Math.max(countsAge(overview), ...queues.map(queue => queue.scan.ago ?? 0)) + (Date.now() - overview.receivedAt) / 1000;
  const staleness = age >= STALE_SECONDS && tag(`read up to ${formatTime(age)} ago`);
  if (errors.length + gaps.length + others === 0) {
    return [create('p', {}, !staleness && icon('fine'), 'No job is dead or awaiting a retry.', staleness), snoozedNote(queues)];
  }

  const button = (text, pattern) => settings.allow_actions
    && create('button', { type: 'button', 'data-repair': true, 'data-target': JSON.stringify({ pattern }) }, text);
  const message = ({ pattern, shares: [{ name, example_id, example }] }) => [
    create('strong', { class: 'message' }, printable(pattern) || 'No message'),
    reason(create('span', { class: 'muted' }, 'As in ', link({ ...openQueue(name), job: example_id }, label(example_id)),
      example !== pattern && `: ${printable(example)}`)),
  ];
  const columns = [
    { title: 'Error', cell: message },
    { title: 'Jobs', style: 'shares', cell: error => error.shares.map(share => shareLine(share, error.pattern)) },
    { title: 'Status', style: 'text', cell: error => [failureAge(error), firstSeen(error, overview)] },
    buttonColumn(error => repairable(error) > 0 && button(`Retry all ${repairCount(error)}`, error.pattern)),
  ];
  const failing = new Set(errors.flatMap(error => error.shares.filter(share => share.recent).map(share => share.name)));
  const title = view.queue != null ? ['Errors in ', label(view.queue)]
    : ['Errors', failing.size > 0 && tag(flag('bad', `${failing.size} of ${plural(queues.length, 'queue')} failing`))];
  const shown = shownFailures(errors, queues);
  const toggle = toggleLink('all_errors', `Show all ${errors.length} errors`);
  return [
    heading([title, staleness], errors.filter(repairable).length > 1 && button('Retry several…')),
    errors.length > 0 && table(columns, shown, patternOf),
    errors.length > (view.all_errors ? ERRORS_SHOWN : shown.length) && note(toggle),
    others > 0 && note(`Other errors: ${plural(others, 'job')}`),
    gaps,
    snoozedNote(queues),
  ];
}

const queuesOf = errors => [...new Set(errors.flatMap(error => error.shares.map(share => share.queue)))];
const namesOf = queues => joined(queues.map(queue => label(queue.name)));

/** Resolves to the errors that the operator confirms. Only the operator knows which are fixed, so none is preselected. */
async function askToRepair(offered) {
  const isSingle = offered.length === 1;
  const boxes = offered.map(() => create('input', { type: 'checkbox', hidden: isSingle, checked: isSingle }));
  const chosen = () => offered.filter((_, index) => boxes[index].checked);
  const total = () => (chosen().some(mayHaveMore) ? 'at least ' : '') + plural(sum(chosen(), repairable), 'job');
  const line = error => create('p', {}, create('small', {}, namesOf(queuesOf([error])), `: ${plural(repairable(error), 'job')} · `, failureAge(error)));
  const choice = (error, index) => create('label', { class: 'choice' }, boxes[index], create('div', {},
    create('strong', { class: 'message' }, printable(error.pattern)),
    error.shares.map(share => line({ ...error, shares: [share] }))));
  const details = create('div', { class: 'choices' }, offered.map(choice));
  const paused = queuesOf(offered).filter(queue => queue.paused);
  const isAccepted = ask({
    question: isSingle ? [`Retry ${total()} in `, namesOf(queuesOf(offered)), '?'] : 'Which errors have been fixed?',
    details,
    consequence: [BULK_ACTIONS.repair.warning, paused.length > 0 && [' ', flag('notable', 'Nothing runs in a paused queue: resume ', namesOf(paused), '.')]],
    canSpread: true,
  });
  details.onchange = () => {
    update(byId('accept'), `Retry ${total()}`, !isSingle && ` with ${plural(chosen().length, 'error')}`);
    byId('accept').disabled = chosen().length === 0;
  };
  details.onchange();
  return (await isAccepted) ? chosen() : [];
}

/** Retries the jobs with one error, or without a `pattern`, with those that the operator picks. */
async function repair({ pattern }) {
  const all = failuresOf(replies.overview.data).filter(repairable);
  const errors = await askToRepair(all.filter(error => pattern == null || error.pattern === pattern).slice(0, MAX_REPAIRED));
  const start = async queue => {
    const patterns = errors.filter(error => queuesOf([error]).includes(queue)).map(error => ['error_pattern', error.pattern]);
    const query = new URLSearchParams([...patterns, ['spread_over', byId('spread').value]]);
    const { data, error, sentAt } = await request(`${pathOf({ queue: queue.name, kind: 'bulk action' })}/repair?${query}`, POST);
    rememberBulk(queue.name, data?.bulk, sentAt);
    return error && ['Failed to retry the jobs in ', label(queue.name), `: ${printable(error)}. `];
  };
  if (errors.length === 0) return;
  const failures = (await Promise.all(queuesOf(errors).map(start))).filter(isPresent);
  if (failures.length > 0) report('bad', failures);
  load(() => true);
  byId('bulk').scrollIntoView({ block: 'nearest' });
}

function foundSection(reply) {
  if (view.find == null) return null;
  const top = heading(['Jobs with the id ', label(view.find)], link({ find: null }, 'Close'));
  if (!reply.data) return [top, placeholder(reply)];
  const { jobs, unsearched } = reply.data;
  const columns = [
    { title: 'Queue', cell: job => link({ ...openQueue(job.queue), job: job.id }, label(job.queue)) },
    { title: 'State', cell: jobState },
  ];
  return [
    top,
    jobs.length > 0 ? table(columns, jobs, job => job.queue) : note('None found. The id has to match exactly, and jobs that have ended are forgotten after a while.'),
    unsearched.map(({ queue, error }) => note(flag('bad', 'Can’t search ', label(queue), `: ${printable(error)}`))),
  ];
}

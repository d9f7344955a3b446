// What the page shows. It is kept in the URL's fragment, so that links and the back button work.

const settings = JSON.parse(document.getElementById('settings').textContent);

function readView() {
  const fragment = new URLSearchParams(location.hash.slice(1));
  const names = ['queue', 'state', 'group', 'key', 'error', 'error_pattern', 'delay_reason', 'after', 'job', 'find', 'all', 'all_errors'];
  const values = Object.fromEntries(names.map(name => [name, fragment.get(name) || null]));
  // Without a queue, the page shows the overview.
  const needsQueue = settings.queues.length === 1 || [values.state, values.group, values.job].some(isPresent);
  return { ...values, queue: values.queue ?? (needsQueue ? settings.queues[0] : null) };
}

let view = readView();

const toQuery = values => String(new URLSearchParams(Object.entries(values).filter(([, value]) => value != null)));
/** The query of a request with filters. */
const filterQuery = ({ error, ...others }) => toQuery({ ...others, search: error });
const fragmentWith = changes => `#${toQuery({ ...view, ...changes })}`;
const link = (changes, text, attributes) => create('a', { href: fragmentWith(changes), ...attributes }, text);

/** Switches between a short and a full table. It keeps the focus, although its address changes. */
const toggleLink = (name, showAll) => link({ [name]: view[name] ? null : 1 }, view[name] ? 'Show fewer' : showAll, { 'data-key': name });

/** The changes to the view that open the first page of a list, without further filters. */
const listOf = (state, group = null) =>
  ({ state, group, key: null, error: null, error_pattern: null, delay_reason: null, after: null });

const openQueue = (queue, state = null) => ({ ...listOf(state), queue, job: null, find: null });

function currentFilters() {
  const { state, group, key, error, error_pattern, delay_reason } = view;
  return { state, group, key, error, error_pattern, delay_reason };
}

/** Whether the store has to read more jobs than the list shows. */
const isFiltered = () => [view.key, view.error, view.error_pattern, view.delay_reason].some(isPresent);

/** The queue, and the group if one is open. */
const scopeName = () => [label(view.queue), view.group != null && [' › ', label(view.group)]];

const DELAY_REASONS = { awaiting_retry: 'awaiting a retry', scheduled: 'scheduled', snoozed: 'snoozed', sleeping: 'sleeping' };

/** Browsers resolve the path segments `.` and `..`, however they are encoded. */
const segment = name => (name === '.' || name === '..' ? `=${name}` : encodeURIComponent(name));

/** The path of a queue or its bulk action, or of one of its `jobs`, `groups` or `schedules`. */
function pathOf({ queue, kind, name }) {
  const rest = { queue: '', 'bulk action': '/bulk' }[kind] ?? `/${kind}s/${segment(name)}`;
  return `/queues/${segment(queue)}${rest}`;
}

/** A store doesn't distinguish the two. */
const CANCELLED = 'cancelled or removed';
const stateName = state => (state === 'cancelled' ? CANCELLED : state);
const AFTER_REMOVAL = `Completed steps are not undone. Only the id is remembered for a while, and shows as “${CANCELLED}”.`;

/** What each action is called, the consequence that the operator has to confirm, and why it may change nothing. */
const ACTIONS = {
  pause: { text: 'Pause', done: 'Paused', warning: 'No instance starts its jobs until you resume it. Running jobs finish.' },
  resume: { text: 'Resume', done: 'Resumed' },
  retry: { text: 'Retry', done: 'Requeued' },
  restart: { text: 'Restart', done: 'Requeued', warning: 'Its completed steps are deleted, so all of them run again.' },
  cancel: { text: 'Cancel', done: 'Requested cancellation of', warning: 'A cancelled job can’t be retried. If its queue has an undo handler, that undoes its steps.' },
  remove: {
    text: 'Remove', done: 'Removed', warning: `Its data is deleted for good, so it can’t be retried. ${AFTER_REMOVAL}`,
    unchanged: `The job was already ${CANCELLED}.`,
  },
  run_now: { text: 'Run now', verb: 'run', done: 'Ended the delay of', unchanged: 'The job was already due.' },
  trigger: {
    text: 'Trigger', done: 'Triggered', warning: 'It gets an extra run now, to which its overlap policy applies.',
    unchanged: 'The run was skipped, because another one is still in the queue or has just been pushed.',
  },
  stop: { text: 'Stop', done: 'Stopped', unchanged: 'The action has ended, or runs on another instance.' },
};

const BULK_ACTIONS = {
  repair: { doing: 'Requeuing', done: 'Requeued', warning: 'Jobs that await a retry run now. Dead jobs get new attempts, however long ago they died. Completed steps don’t run again. The count may have grown by now.' },
  retry: { text: 'Retry', doing: 'Requeuing', done: 'Requeued', canSpread: true, warning: 'Each gets a fresh set of attempts, and resumes after its completed steps.' },
  run_now: { text: 'Run', doing: 'Ending the delay of', done: 'Ended the delay of', canSpread: true, warning: 'They become due now. Pauses, caps and the order of keys still apply.' },
  cancel: { text: 'Cancel', doing: 'Cancelling', done: 'Cancelled', warning: 'Cancelled jobs can’t be retried. If the queue has an undo handler, that undoes their steps.' },
  remove: { text: 'Remove', doing: 'Removing', done: 'Removed', warning: `Each job’s data is deleted for good, so it can’t be retried. ${AFTER_REMOVAL}` },
};

/** Creates a button for an action on all jobs that pass the filters, unless the service is read-only. */
function bulkButton(action, filters, text) {
  const target = JSON.stringify({ queue: view.queue, filters });
  const attributes = { type: 'button', class: !BULK_ACTIONS[action].canSpread && 'danger', 'data-bulk': action, 'data-target': target };
  return settings.allow_actions && create('button', attributes, text);
}

/** Creates a button for an action on one queue, group, job or schedule, unless the service is read-only. */
function actionButton(action, kind, name, text = ACTIONS[action].text) {
  const target = JSON.stringify({ queue: ['queue', 'bulk action'].includes(kind) ? name : view.queue, kind, name });
  const attributes = { type: 'button', class: ['cancel', 'remove'].includes(action) && 'danger', 'data-action': action, 'data-target': target };
  return settings.allow_actions && create('button', attributes, text);
}

// Confirms and carries out actions.

const POST = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: '{}' };

/** The second click of a double click may land on a button that the first one has brought under the pointer. */
const isRepeatedClick = event => event.detail > 1;

/** Asks before an action. The question names its target, since rows can move under the pointer. */
function ask({ question, details, consequence, answer, canSpread }) {
  const dialog = byId('confirmation');
  update(byId('question'), question);
  byId('details').replaceChildren(details ?? '');
  update(byId('consequence'), consequence);
  update(byId('accept'), answer);
  byId('accept').disabled = false;
  byId('spread').value = '0';
  byId('spread').parentElement.hidden = !canSpread;
  const trail = focusTrail();
  dialog.showModal();
  return new Promise(resolve => {
    const answerWith = isAccepted => {
      // The browser returns the focus only if the button is still there.
      recoverFocus(trail);
      resolve(isAccepted);
    };
    for (const id of ['accept', 'decline']) {
      byId(id).onclick = event => {
        if (isRepeatedClick(event)) return;
        dialog.close();
        answerWith(id === 'accept');
      };
    }
    // For Escape. This event comes late, so it may belong to the previous question.
    dialog.onclose = () => dialog.open || answerWith(false);
  });
}

let outcomeTimer = 0;

function report(level, ...text) {
  update(byId('outcome'), level && icon(level), text);
  clearTimeout(outcomeTimer);
  outcomeTimer = setTimeout(() => update(byId('outcome')), level === 'fine' ? 5000 : 30_000);
}

async function perform(name, target) {
  const { text, done, unchanged, warning, verb = name } = ACTIONS[name];
  const subject = [` the ${target.kind} `, target.kind === 'bulk action' && 'in ', label(target.name)];
  const question = { question: [capitalize(verb), subject, '?'], consequence: warning, answer: `${text} ${target.kind}` };
  if (warning && !(await ask(question))) return;
  const { data, error } = await request(`${pathOf(target)}/${name}`, POST);
  if (error) report('bad', `Failed to ${verb}`, subject, `: ${printable(error)}`);
  else if (unchanged && !data.changed) report('notable', unchanged);
  else report('fine', done, subject);
  load(() => true);
}

const sleep = milliseconds => new Promise(resolve => setTimeout(resolve, milliseconds));

/**
 * The server only learns the time of a count to within a request's latency, in which a busy queue gets more jobs. So a
 * second count waits this long after the time that it names, and includes those jobs.
 */
const RECOUNT_DELAY_MS = 1000;
const RECOUNT_NOTE = 'Nothing was changed, because more jobs matched than you had confirmed. If their number keeps growing, pause the queue first. ';

/** Counts the jobs, asks, and starts the action. Its progress then shows in its own section. */
async function performInBulk(name, target, isRecount = false) {
  const { queue, filters } = target;
  const { text, warning, canSpread } = BULK_ACTIONS[name];
  const root = pathOf({ queue, kind: 'queue' });
  const startedIn = view;
  const countedAt = Date.now();
  report(null, 'Counting…');
  if (isRecount) await sleep(RECOUNT_DELAY_MS);
  const { data, error } = await request(`${root}/count?${filterQuery(filters)}`);
  if (error) return report('bad', `Failed to count the jobs: ${printable(error)}`);
  if (data.count === 0 && !data.truncated) return report('notable', 'No job matches.');
  update(byId('outcome'));
  // During the count, the operator has left the view, or has started another action and may be about to confirm that one.
  if (view !== startedIn || byId('confirmation').open) return;

  const count = `${data.truncated ? 'at least ' : ''}${plural(data.count, `${filters.state} job`)}`;
  const isAccepted = await ask({
    question: [`${text} ${count} in `, label(queue), '?'],
    details: facts(describeFilters(filters)),
    consequence: [isRecount && flag('notable', RECOUNT_NOTE), warning],
    answer: `${text} ${count}`,
    canSpread,
  });
  if (!isAccepted) return;

  const query = filterQuery({
    ...filters,
    spread_over: byId('spread').value,
    counted: data.truncated ? null : data.count,
    counted_ago: Math.max(0, Date.now() - countedAt) / 1000,
  });
  const started = await request(`${root}/bulk/${name}?${query}`, POST);
  if (started.error) report('bad', `Failed to start the action: ${printable(started.error)}`);
  else rememberBulk(queue, started.data.bulk, started.sentAt);
  load(() => true);
  byId('bulk').scrollIntoView({ block: 'nearest' });
  if (!started.error && (await isRefused(queue, startedIn))) performInBulk(name, target, true);
}

/** Waits until the queue's bulk action has selected its jobs. Resolves to `false` if the operator leaves the view. */
async function isRefused(queue, startedIn) {
  const isSelecting = ({ state, total, missed }) => state === 'running' && total == null && missed < MAX_MISSED;
  while (view === startedIn && isSelecting(bulkActions.get(queue))) await sleep(100);
  return view === startedIn && bulkActions.get(queue).state === 'refused';
}

/** The latest bulk action on each queue. Behind a load balancer, only some of the replies know about it. */
const bulkActions = new Map();

function rememberBulk(queue, bulk, sentAt) {
  const known = bulkActions.get(queue);
  if (known) known.missed += 1;
  if (!bulk) return;
  // The server measured its age at some time between the request and the reply.
  const [earliestStart, latestStart] = [sentAt, performance.now()].map(time => time / 1000 - bulk.started_ago);
  // The allowance is for rounding and clock drift.
  if (!known || latestStart > known.earliestStart - 2) bulkActions.set(queue, { ...bulk, earliestStart, missed: 0 });
}

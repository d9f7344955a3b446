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
  dialog.showModal();
  return new Promise(resolve => {
    for (const id of ['accept', 'decline']) {
      byId(id).onclick = event => {
        if (isRepeatedClick(event)) return;
        dialog.close();
        resolve(id === 'accept');
      };
    }
    // For Escape. This event comes late, so it may belong to the previous question.
    dialog.onclose = () => dialog.open || resolve(false);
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

/** Counts the jobs, asks, and starts the action. Its progress then shows in its own section. */
async function performInBulk(name, { queue, filters }) {
  const { text, warning, canSpread } = BULK_ACTIONS[name];
  const root = pathOf({ queue, kind: 'queue' });
  report(null, 'Counting…');
  const { data, error } = await request(`${root}/count?${toQuery(filters)}`);
  if (error) return report('bad', `Failed to count the jobs: ${printable(error)}`);
  if (data.count === 0 && !data.truncated) return report('notable', 'No job matches.');
  update(byId('outcome'));
  // The operator has started another action during the count, and may be about to confirm that one.
  if (byId('confirmation').open) return;
  const count = `${data.truncated ? 'at least ' : ''}${plural(data.count, `${filters.state} job`)}`;
  const isAccepted = await ask({
    question: [`${text} ${count} in `, label(queue), '?'],
    details: facts(describeFilters(filters)),
    consequence: warning,
    answer: `${text} ${count}`,
    canSpread,
  });
  if (!isAccepted) return;
  const started = await request(`${root}/bulk/${name}?${toQuery({ ...filters, spread_over: byId('spread').value })}`, POST);
  if (started.error) report('bad', `Failed to start the action: ${printable(started.error)}`);
  else rememberBulk(queue, started.data.bulk, started.sentAt);
  load(() => true);
  byId('bulk').scrollIntoView({ block: 'nearest' });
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

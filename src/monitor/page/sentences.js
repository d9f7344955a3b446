// Words the problems and symptoms of mtaio's own components as sentences.
//
// A problem's text is a fixed fragment, such as "is ejected", which health checks may match. The
// tables below find its predicate by that text. A predicate is a function of
// - `amount`: the problem's detail, or its number of events.
// - `time`: such as " for 13 min" or " in the last 2 min", or empty.
// - `isPast`: whether the problem has ended.

/** What a component is called, by the start of its metrics' names after `mtaio_`. */
const NOUNS = [
  [/^(shared_|near_)?cache_/, 'cache'],
  [/^((concurrency|keyed|rate|shared|window)_limit|adaptive)_/, 'limiter'],
  [/^(queue|jobs)_/, 'queue'],
  [/^(stream|broker)_/, 'consumer'],
  [/^(subscriber|broadcast)_/, 'subscriber'],
  [/^(breaker|client|debouncer|emitter|lease|monitor|pipeline|policy|registry|runtime|server)_/],
  [/^batch_listener_/, 'listener'],
  [/^batch_writer_/, 'writer'],
  [/^bulk_/, 'batcher'],
  [/^endpoint_/, 'service'],
  [/^executor_/, 'task group'],
  [/^redis_/, 'Redis server'],
  [/^retry_budget_/, 'retry budget'],
];

function nounOf(metric) {
  if (metric.startsWith('http_server_')) return 'route';
  for (const [pattern, noun] of NOUNS) {
    const match = pattern.exec(metric.replace('mtaio_', ''));
    if (match) return noun ?? match[1];
  }
  return 'component';
}

const capitalize = text => text.charAt(0).toUpperCase() + text.slice(1);
const withPeriod = text => (/[.!?]$/.test(text) ? text : `${text}.`);
const quote = name => (/^\d+$/.test(name) ? name : `“${show(name)}”`);
const plural = (number, noun) => `${formatCount(Number(number))} ${noun}${Number(number) === 1 ? '' : 's'}`;

/** What a sentence is about, such as "Endpoint 0" or "The breaker for “acme”". */
function subjectOf(metric, labels) {
  const noun = nounOf(metric);
  // The entry is named after the route.
  if (noun === 'route') return 'The route';

  const inner = ['endpoint', 'node', 'stage', 'task'].find(label => label in labels);
  const known = ['name', 'key', 'position', inner];
  const others = Object.entries(labels).filter(([label]) => !known.includes(label));
  return [
    inner ? `${capitalize(inner)} ${quote(labels[inner])}` : `The ${noun}`,
    'position' in labels && `at position ${show(labels.position)}`,
    'key' in labels && `for ${quote(labels.key)}`,
    ...others.map(([label, value]) => `(${label}=${show(value)})`),
  ].filter(Boolean).join(' ');
}

/** A state: "has been `what` for 13 min`rest`". A `#` in either stands for the amount. */
const being = (what, rest = '') => ({ amount, time, isPast }) => {
  const verb = isPast ? 'was' : time ? 'has been' : 'is';
  return `${verb} ${what}${time}${rest}`.replace('#', () => amount);
};

/** A state that affects a share of the calls. The share covers only the last minute or so. */
const partly = what => being(what, ', most recently # of them');

/** A state, "with 3 callers `doing`". */
const beingWith = (what, noun, doing) => facts => being(what, `, with ${plural(facts.amount, noun)} ${doing}`)(facts);

/** A state whose detail is a clause of its own. The clause may end with a time in seconds. */
const explained = (what, toClause = detail => detail) => facts => {
  const clause = toClause(facts.amount).replace(/(?<= )(\d+)s(?=( old)?$)/, (_, seconds) => formatAge(Number(seconds)));
  return being(what)(facts) + (facts.isPast ? ` (last report: ${clause})` : `. ${capitalize(clause)}`);
};

const having = noun => ({ amount, time, isPast }) => {
  if (time) return `has had ${noun}s${time}, and now has ${formatCount(Number(amount))}`;
  return `${isPast ? 'had' : 'has'} ${plural(amount, noun)}`;
};

const failedOnce = ({ isPast }) => (isPast ? 'failed in a run' : 'failed in its last run');

/** Events, as in `events('dropped {item}', ', because it was full')`, which counts items. */
const events = (what, rest = '') => ({ amount, time }) => {
  const counted = what.replace(/\{(.+)\}/, (_, noun) => plural(amount, noun));
  return `${counted.replace(/\b1 time\b/, 'once')}${time}${rest}`;
};

/** Problems that last, and symptoms. */
const STATES = {
  "is open and rejects calls": being('open', ', rejecting calls'),
  "is half-open: a few calls test whether the service has recovered":
    being('open', ', with a few calls testing whether the service has recovered'),
  "is waiting for a call to test whether the service has recovered":
    being('open', ', waiting for a call to test whether the service has recovered'),
  "is forced open and rejects all calls": being('forced open', ', rejecting all calls'),
  "is forced closed, so failures don't open it": being('forced closed', ', ignoring all failures'),
  "is ejected": being('ejected'),
  "has no available endpoint": being('without an available endpoint'),
  "doesn't answer": being('unresponsive'),
  "has unresponsive nodes": having('unresponsive node'),
  "can't use its server": being('unable to use its server'),
  "can't reach its server": being('unable to reach its server'),
  "is a replica, so writes fail": being('a replica', ', rejecting all writes'),
  "may be forgotten: its server evicts keys": being('at risk of losing its data', ', on a server that evicts keys'),
  "can't check whether its server evicts keys: allow `INFO`":
    facts => being('unable to check whether its server evicts keys', '. Allow the `INFO` command')({ ...facts, time: '' }),
  "has no free permits, so callers wait": beingWith('out of permits', 'caller', 'waiting'),
  "has reduced its rates because the system is busy": being('limited to # of its rates', ', to relieve a busy system'),
  "is full, so producers wait": beingWith('full', 'producer', 'waiting'),
  "keeps growing": being('growing', ', to #'),
  "is down after a failure": being('down', ' after a failure'),
  "failed in its last run": failedOnce,
  "was blocked or overloaded": ({ amount }) => `was blocked or overloaded, so ${amount}`,
  "has no room for the history of all series":
    explained('out of room for history', detail => detail.replace('of them', 'series')),
  "is paused": being('paused'),
  "has dead jobs": having('dead job'),
  "has dead letters": having('dead letter'),
  "falls behind": explained('falling behind'),
  "gets more jobs than it finishes":
    facts => beingWith('getting more jobs than it finishes', 'job', 'waiting')({ ...facts, amount: parseInt(facts.amount) }),
  "holds the workers": explained('occupying the shared workers', detail => `it uses ${detail.replace(',', ' workers,')}`),

  "keeps failing requests": partly('failing requests'),
  "has clients that give up or get a 429": partly('dropping requests or rejecting them with a 429'),
  "has requests that fail, are rejected or are abandoned": partly('seeing requests fail, be rejected or be dropped'),
  "has calls that end in a permanent error": partly('ending calls with a permanent error'),
  "has batches that fail": partly('failing batches'),
  "has attempts that fail": partly('failing attempts'),
  "has runs that fail": facts => {
    const runs = parseInt(facts.amount);
    return runs === 1 ? failedOnce(facts) : being('failing', ` (${plural(runs, 'run')} in a row)`)(facts);
  },
  "rejects puts, as it is full": partly('full and rejecting new items'),
  "has items, but none is taken": being('holding items', ', with # waiting and none taken'),
  "has messages, but reads none": being('holding messages', ', with # waiting and none read'),
  "is at its rate limit, so callers wait": beingWith('at its rate limit', 'caller', 'waiting'),
  "is at its window's limit, so callers wait": beingWith('at its window’s limit', 'caller', 'waiting'),
  "gets more and more tasks, but none ends": beingWith('growing', 'task', 'running and none ending'),
  "has a load that is still running": being('busy with the same load'),
  "has a save that is still running": being('busy with the same call'),
  "has a run that hasn't ended": being('busy with the same run'),
  "has a call that is still running": being('busy with the same call'),
  "has an attempt that is still running": being('busy with the same attempt of a job'),
};

/** Problems that count events. */
const EVENTS = {
  "rejects calls": events('rejected {call}'),
  "gives up on calls": events('gave up on {call}'),
  "has calls that time out": events('had {call} time out'),
  "throttles calls": events('throttled {call}'),
  "is exhausted: failed calls are not retried": events('denied a retry to {call}', ', because it was exhausted'),
  "has batches that time out": events('had {batch timeout}'),
  "rejects callers, as too many wait": events('rejected {caller}', ', because too many were waiting'),
  "has callers that time out waiting": events('had {caller} time out while waiting'),
  "is using its fallback": events('used its fallback {time}'),
  "doesn't answer": events('failed to answer {call}'),
  "is out of connections": events('delayed {connection}', ', because it was at its connection limit'),
  "loses its lease": events('was lost {time}'),

  "fails to load values": events('failed to load {value}'),
  "returns expired values": events('returned {expired value}'),
  "doesn't keep values that are too heavy": events('rejected {value} as too heavy'),
  "has a removal listener that panics": events('had {panic} in its removal listener'),
  "fails reads and writes because nodes reject them or don't respond":
    events('failed {call}', ', because nodes refused or didn’t respond'),
  "has nodes that miss writes": events('had {write} miss a node'),
  "finds corrupt values": events('found {corrupt value}'),
  "has too many outdated values to repair": events('skipped {repair}', ', because too many values were outdated'),
  "has to revalidate its values because an invalidation connection was lost":
    events('lost a connection for invalidations {time}', ', and had to revalidate its values'),

  "drops items, as it is full": events('dropped {item}', ', because it was full'),
  "drops events because its buffer is full": events('dropped {event}', ', because its buffer was full'),
  "misses messages because its buffer is full": events('missed {message}', ', because its buffer was full'),
  "misses items because its buffer is full": events('missed {item}', ', because its buffer was full'),
  "has handlers that fail": events('had {handler call} fail'),
  "has a handler that fails": events('had {handler call} fail'),
  "drops events before all handlers ran": events('dropped {event}', ', before all handlers had run'),
  "stops events that loop through pipes": events('stopped {event} from looping through pipes'),
  "rejects values": events('rejected {value}'),
  "fails to save": events('had {call} fail'),
  "has tasks that fail": events('had {task} fail'),
  "has tasks that panic": events('had {task} panic'),
  "had to be restarted": events('was restarted {time}'),

  "fails to process items": events('failed to process {item}'),
  "skips items after errors": events('skipped {failed item}'),
  "has dead letters": events('dead-lettered {item}'),
  "drops unfinished items": events('dropped {unfinished item}'),
  "loses outputs of its items": events('lost {output} of its items'),
  "has stages that fail to close": events('failed to close a stage {time}'),
  "dead-letters messages": events('dead-lettered {message}'),
  "loses leases or replies, so messages are redelivered":
    events('lost the lease or reply of {message}', ', which the broker will redeliver'),
  "has broker errors": events('got {broker error}'),
  "has server errors": events('got {server error}'),
  "is trimmed before its entries are finished": events('lost {unfinished item}', ', because the stream was trimmed'),
  "refuses jobs": events('rejected {job}'),
  "has store errors": events('got {store error}'),
  "can't push scheduled jobs": events('failed to push a scheduled job {time}'),

  "drops alerts because their handlers are slow or fail": events('dropped {alert}', ', because its handlers were too slow or failed'),
  "has alert handlers that fail": events('had {handler call} fail'),
  "has no room for the history of all series": events('dropped {value}', ', because its history was full'),
  "can't read the system": events('failed to read the system {time}'),
  "merges series that exceed their metric's limit":
    events('used an overflow series {time}', ', because a metric had too many series'),
  "omits invalid metrics or values": events('omitted an invalid metric or value {time}'),
  "omits collectors that panic": events('omitted a collector that panicked {time}'),
};

/**
 * Returns a problem's sentence, or `undefined` if it isn't one of mtaio's own. The `time` is empty,
 * or fits the kind of problem.
 */
function toSentence({ metric, labels, text, detail, events: count }, { amount, time, isPast }) {
  const table = count === null ? STATES : EVENTS;
  if (!/^(mtaio|http_server)_/.test(metric) || !Object.hasOwn(table, text)) return undefined;

  const facts = { amount: count === null ? show(detail ?? '') : amount, time, isPast };
  return `${subjectOf(metric, labels)} ${table[text](facts)}.`;
}

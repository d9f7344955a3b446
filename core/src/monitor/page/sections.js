// The sections of the page: which metrics they take, and what they show of a part.

/**
 * A pattern for metrics, their section, the labels that tell its parts apart, and the kind of the
 * parts. The last label is the name of a part.
 */
const PLACES = [
  [/^http_server_(requests_total)$/, 'requests', ['route'], 'HTTP'],
  [/^http_server_request_seconds$/, 'requests', ['route'], 'HTTP'],
  [/^mtaio_breaker_(.+)$/, 'breakers', ['name']],
  [/^mtaio_rate_limit_(.+)$/, 'limits', ['name'], 'rate'],
  [/^mtaio_window_limit_(.+)$/, 'limits', ['name'], 'calls per window'],
  [/^mtaio_(?:concurrency_limit|adaptive_concurrency)_(.+)$/, 'limits', ['name'], 'concurrency'],
  [/^mtaio_adaptive_rate_(.+)$/, 'limits', ['name'], 'adaptive rate'],
  [/^mtaio_keyed_limit_(.+)$/, 'limits', ['name'], 'rate for each key'],
  [/^mtaio_cache_(.+)$/, 'caches', ['name']],
  [/^mtaio_supervisor_(.+)$/, 'tasks', ['name', 'task']],
  [/^mtaio_queue_(.+)$/, 'queues', ['name']],
  [/^mtaio_executor_(.+)$/, 'executors', ['name']],
  [/^mtaio_runtime_(.+)$/, 'runtimes', ['name']],
  [/^mtaio_policy_(.+)$/, 'policies', ['name']],
  [/^mtaio_progress_(.+)$/, 'progress', ['name']],
  [/^mtaio_pipeline_stage_(.+)$/, 'stages', ['name', 'position', 'stage']],
  [/^mtaio_pipeline_(.+)$/, 'pipelines', ['name']],
  [/^((?:system|process)_.+)$/, 'machine', []],
];

/** The metrics of the sections that the server describes, each with the id of its section. */
const described = new Map();

/** Where a series belongs. What has no section of its own is shown among the other metrics. */
function place(metric, type, labels) {
  const isHistogram = type === 'histogram' || type === 'summary';
  if (described.has(metric)) {
    const { name, key, ...others } = labels;
    const known = [name, ...Object.values(others), key].filter(label => label !== undefined).map(show);
    return { section: described.get(metric), name: known.pop() ?? '', kind: known.join(' · '), id: metric };
  }
  if (metric === 'http_server_request_duration_seconds') {
    // By the conventions of OpenTelemetry, each status is a series.
    const { http_route: route, http_response_status_code: status, error_type: error } = labels;
    const end = status || (error === 'cancelled' ? 'dropped' : 'error');
    return { section: 'requests', kind: 'HTTP', name: show(route ?? ''), id: `requests_total ${end}` };
  }
  for (const [pattern, section, ownNames, kind = ''] of PLACES) {
    const match = pattern.exec(metric);
    if (!match) continue;
    // A part of a `PerKey` has the label `key`.
    const names = 'key' in labels ? [...ownNames, 'key'] : ownNames;
    const others = Object.keys(labels).filter(label => !names.includes(label));
    const id = [match[1], ...others.map(label => labels[label])].join(' ');
    const known = names.map(label => show(labels[label] ?? ''));
    const name = known.pop() ?? '';
    return { section, kind: [...known, kind].filter(Boolean).join(' · '), name, id };
  }
  const kind = Object.entries(labels).map(([label, value]) => `${label}=${show(value)}`).join(', ');
  const section = isHistogram && metric.endsWith('_seconds') ? 'requests' : 'metrics';
  return { section, kind, name: metric, id: type === 'counter' ? 'total' : 'value' };
}

const count = id => part => formatCount(part.get(id));
const rate = id => part => formatRate(part.rate(id));
const duration = id => part => formatTime(part.get(id));

const FAILED = /^requests_total .*(5..|error)$/;
const REQUESTS = /^requests_total /;
const errorShare = part => part.rate(FAILED) / part.rate(REQUESTS);

const BREAKER_STATES = {
  closed: [FINE, 'closed'],
  open: [BAD, 'open'],
  half_open: [NOTABLE, 'half-open'],
  forced_closed: [NOTABLE, 'forced closed'],
  forced_open: [BAD, 'forced open'],
};

function breakerState(part) {
  const current = Object.keys(BREAKER_STATES).find(state => part.get(`state ${state}`) === 1);
  return BREAKER_STATES[current] ?? [FINE, NONE];
}

/** A task that ended well is no trouble. */
function taskState(part) {
  if (part.get('running') === 1) return [FINE, 'running'];
  const failures = (part.get('errors_total') ?? 0) + (part.get('panics_total') ?? 0);
  return failures ? [BAD, 'down'] : [FINE, 'ended'];
}

const limitsInUse = {
  'rate': part => [part.get('burst') - part.get('available'), part.get('burst')],
  'calls per window': part => [part.get('most') - part.get('available'), part.get('most')],
  'concurrency': part => [part.get('in_use'), part.get('most')],
};

function limitInUse(part) {
  // Before it is the name of a `PerKey`.
  const kind = part.kind.split(' · ').at(-1);
  if (kind === 'adaptive rate') return `${formatShare(part.get('ratio'))} of the rate`;
  if (kind === 'rate for each key') return `${formatCount(part.get('keys'))} keys`;
  return limitsInUse[kind](part).map(formatCount).join(' of ');
}

/** The share of look-ups that found a value: the last ones, or all if there were none lately. */
function hitRatio(part) {
  const [hits, misses] = [part.rate('hits_total'), part.rate('misses_total')];
  if (hits + misses > 0) return hits / (hits + misses);
  return part.get('hits_total') / (part.get('hits_total') + part.get('misses_total'));
}

function progressLeft(part) {
  if (part.get('finished')) return 'finished';
  const left = (part.get('expected') - part.get('done')) / part.rate('done');
  return Number.isFinite(left) ? `${formatTime(left)} left` : 'running';
}

/** As in `RunReport::bottleneck`, a stage that is mostly idle is never the bottleneck. */
const MIN_BOTTLENECK_SHARE = 0.5;

/** Sets `isBottleneck` on the busiest stage of each pipeline. */
function markBottlenecks(stages) {
  const share = stage => stage.get('busy_ratio') ?? 0;
  // A stage's kind is its pipeline's name, followed by its position.
  for (const pipeline of Map.groupBy(stages, stage => stage.kind.replace(/ · \d+$/, '')).values()) {
    const busiest = pipeline.reduce((one, other) => (share(one) > share(other) ? one : other));
    for (const stage of pipeline) {
      stage.isBottleneck = stage === busiest && share(stage) >= MIN_BOTTLENECK_SHARE;
    }
  }
}

/**
 * Each section has
 * - `columns`: a title and the text of a part. `wide` columns are left out on a small screen.
 * - `check`: what is wrong with a part, if its metrics come from outside. Other parts report their problems.
 * - `state`: the level and the name of a state, shown as a column of its own.
 * - `note`: a remark on all parts.
 * - `compare`: marks some of the parts, before their rows are filled.
 * - `trend`: the value that is drawn over time; `levels` draws levels, and `most` is a fixed scale.
 */
const SECTIONS = {
  requests: {
    title: 'Requests',
    check: part => {
      const share = errorShare(part);
      if (!(share > 0)) return null;
      return { level: share >= 0.05 ? BAD : NOTABLE, text: `${formatShare(share)} of the requests fail` };
    },
    columns: [
      ['Rate', rate('count')],
      ['p50', duration('p50'), 'wide'],
      ['p95', duration('p95'), 'wide'],
      ['p99', duration('p99')],
    ],
    note: parts => {
      const isRecent = parts.every(part => part.get('is_recent'));
      return `latencies ${isRecent ? 'of the last minute' : 'since the start'}`;
    },
    trend: part => part.rate('count', 2),
  },
  policies: {
    title: 'Retries and timeouts',
    columns: [
      ['Attempts', rate('attempts_total')],
      ['Retries', rate('retries_total')],
      ['Timeouts', rate('timed_out_total'), 'wide'],
      ['Rejected', rate('limited_total'), 'wide'],
    ],
    trend: part => part.rate('attempts_total', 2),
  },
  caches: {
    title: 'Caches',
    columns: [
      ['Hits', part => formatShare(hitRatio(part))],
      ['Entries', count('entries')],
      ['Loads', rate('loads_total'), 'wide'],
      ['Evictions', rate('evictions_total'), 'wide'],
    ],
    trend: hitRatio,
    most: 1,
  },
  progress: {
    title: 'Progress',
    columns: [
      ['Done', part => formatShare(part.get('done') / part.get('expected'))],
      ['Items', part => {
        const [done, all] = [part.get('done'), part.get('expected')];
        return all > 0 ? `${formatCount(done)} of ${formatCount(all)}` : formatCount(done);
      }, 'wide'],
      ['Time', progressLeft],
    ],
    trend: part => part.get('done'),
  },
  breakers: {
    title: 'Circuit breakers',
    state: breakerState,
    columns: [
      ['Failures', part => {
        return `${formatCount(part.get('window_failures'))} of ${formatCount(part.get('window_calls'))}`;
      }, 'wide'],
      ['Rejected', rate('refused_total')],
      ['Opened', part => `${formatCount(part.get('opened_total'))}×`, 'wide'],
    ],
    trend: part => breakerState(part)[0],
    levels: true,
  },
  limits: {
    title: 'Limits',
    columns: [['In use', limitInUse], ['Waiting', count('waiting')]],
    trend: part => part.get('waiting'),
  },
  tasks: {
    title: 'Supervised tasks',
    state: taskState,
    columns: [
      ['Restarts', count('restarts_total')],
      ['Errors', count('errors_total'), 'wide'],
      ['Panics', count('panics_total'), 'wide'],
    ],
    trend: part => (part.get('running') === 1 ? FINE : BAD),
    levels: true,
  },
  queues: {
    title: 'Queues',
    columns: [
      ['Items', count('items')],
      ['In work', count('in_work'), 'wide'],
      ['Dropped', count('dropped_total')],
    ],
    trend: part => part.get('items'),
  },
  executors: {
    title: 'Task groups',
    columns: [
      ['Running', count('live')],
      ['Started', rate('started_total')],
      ['Errors', count('errors_total'), 'wide'],
      ['Panics', count('panics_total'), 'wide'],
    ],
    trend: part => part.get('live'),
  },
  runtimes: {
    title: 'Runtime lag',
    columns: [
      ['p50', duration('p50'), 'wide'],
      ['p99', duration('p99')],
      ['Max', duration('max_lag_seconds')],
    ],
    note: () => 'over the last minute',
    trend: part => part.get('max_lag_seconds'),
  },
  pipelines: {
    title: 'Pipelines',
    columns: [
      ['Delivered', count('items_total delivered')],
      ['Rate', rate('items_total delivered'), 'wide'],
      ['In flight', count('in_flight'), 'wide'],
      ['Dead letters', count('items_total dead_lettered')],
      ['Failed', count('items_total failed')],
      ['Ended runs', count(/^runs_total /), 'wide'],
    ],
  },
  stages: {
    title: 'Pipeline stages',
    compare: markBottlenecks,
    columns: [
      ['Taken', count('taken_total'), 'wide'],
      ['Errors', count('errors_total')],
      ['Mean', duration('mean_seconds'), 'wide'],
      ['Longest', duration('longest_seconds'), 'wide'],
      ['Oldest call', part => formatTime(part.get('oldest_call_seconds') || NaN)],
      ['Busy', part => `${part.isBottleneck ? 'bottleneck · ' : ''}${formatShare(part.get('busy_ratio'))}`],
    ],
  },
  machine: { title: 'Machine' },
  metrics: {
    title: 'Other metrics',
    columns: [
      ['Value', part => {
        const median = part.get('p50');
        if (median !== undefined) return `${formatMetric(part.name, median)} (median)`;
        return formatMetric(part.name, part.get('total') ?? part.get('value'));
      }],
      ['Rate', part => (part.get('total') === undefined ? '' : formatRate(part.rate('total')))],
    ],
    trend: part => (part.get('total') === undefined ? part.get('value') : part.rate('total', 2)),
  },
};

/** The sections by their place: the two columns, and the full width below them. */
const LAYOUT = [
  ['progress', 'requests', 'policies', 'caches', 'runtimes'],
  ['breakers', 'limits', 'tasks', 'queues', 'executors'],
];
const BELOW = ['pipelines', 'stages', 'metrics'];

/** Adds the sections that the server describes, with a column for each of their metrics. */
function describe(sections) {
  for (const { title, trend, columns, metrics } of sections) {
    // Each title has an id of its own, in any script.
    const id = `described-${title.replace(/[^a-zA-Z0-9]/gu, char => `-${char.codePointAt(0)}-`)}`;
    metrics.forEach(metric => described.set(metric, id));
    if (id in SECTIONS) continue;
    const isCounter = metric => metric.endsWith('_total');
    const text = metric => part =>
      (isCounter(metric) ? formatRate(part.rate(metric)) : formatMetric(metric, part.get(metric)));
    SECTIONS[id] = {
      title,
      columns: columns.map(([title, metric], index) => [title, text(metric), index < 2 ? '' : 'wide']),
      trend: part => (isCounter(trend) ? part.rate(trend, 2) : part.get(trend)),
    };
    // Beside another table, many columns would leave no room for the names.
    const isWide = columns.length > 5;
    const table = new Table(id, isWide ? below : shorterColumn());
    if (isWide) below.prepend(table.root);
    tables.push(table);
  }
}

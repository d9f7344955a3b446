// Which section of the page a metric belongs to.

/**
 * A pattern for metrics, their section, the labels that tell its parts apart, and the kind of the
 * parts. The last label is the name of a part.
 */
const PLACES = [
  [/^http_server_(requests_total)$/, 'requests', ['route'], 'HTTP'],
  [/^http_server_(broken)_bodies_total$/, 'requests', ['route'], 'HTTP'],
  [/^http_server_(broken)_responses_total$/, 'requests', ['http_route'], 'HTTP'],
  [/^http_server_request_seconds$/, 'requests', ['route'], 'HTTP'],
  [/^http_server_body_seconds$/, 'requests', ['route'], 'HTTP body'],
  [/^http_server_(bodies_in_flight)$/, 'machine', []],
  [/^(http_server_(?:requests_in_flight|active_requests))$/, 'machine', []],
  [/^mtaio_server_(.+)$/, 'servers', ['name']],
  [/^mtaio_client_(.+)$/, 'clients', ['name']],
  [/^mtaio_breaker_(.+)$/, 'breakers', ['name']],
  [/^mtaio_rate_limit_(.+)$/, 'limits', ['name'], 'rate'],
  [/^mtaio_window_limit_(.+)$/, 'limits', ['name'], 'calls per window'],
  [/^mtaio_(?:concurrency_limit|adaptive_concurrency)_(.+)$/, 'limits', ['name'], 'concurrency'],
  [/^mtaio_adaptive_rate_(.+)$/, 'limits', ['name'], 'adaptive rate'],
  [/^mtaio_keyed_limit_(.+)$/, 'limits', ['name'], 'rate for each key'],
  [/^mtaio_cache_(.+)$/, 'caches', ['name']],
  [/^mtaio_near_cache_(.+)$/, 'near-caches', ['name']],
  [/^mtaio_fault_node_(.+)$/, 'faults', ['name']],
  [/^mtaio_lease_(.+)$/, 'leases', ['name']],
  [/^mtaio_emitter_(.+)$/, 'emitters', ['name']],
  [/^mtaio_batch_listener_(.+)$/, 'subscribers', ['name'], 'buffered handler'],
  [/^mtaio_subscriber_(.+)$/, 'subscribers', ['name'], 'topic'],
  [/^mtaio_broadcast_(.+)$/, 'subscribers', ['name'], 'broadcast'],
  [/^mtaio_topics_(.+)$/, 'topics', ['name']],
  [/^mtaio_observable_(.+)$/, 'observables', ['name']],
  [/^mtaio_jobs_wait_seconds$/, 'job-latencies', ['name'], 'waiting'],
  [/^mtaio_jobs_run_seconds$/, 'job-latencies', ['name'], 'running'],
  [/^mtaio_supervisor_(.+)$/, 'tasks', ['name', 'task']],
  [/^mtaio_queue_(.+)$/, 'queues', ['name']],
  [/^mtaio_executor_(.+)$/, 'executors', ['name']],
  [/^mtaio_runtime_(.+)$/, 'runtimes', ['name']],
  [/^mtaio_policy_(.+)$/, 'policies', ['name']],
  [/^mtaio_retry_budget_(.+)$/, 'budgets', ['name']],
  [/^mtaio_timeouts_(.+)$/, 'timeouts', ['name']],
  [/^mtaio_bulk_(.+)$/, 'batchers', ['name']],
  [/^mtaio_map_(.+)$/, 'maps', ['name']],
  [/^mtaio_progress_(.+)$/, 'progress', ['name']],
  [/^mtaio_pipeline_stage_(.+)$/, 'stages', ['name', 'position', 'stage']],
  [/^mtaio_pipeline_(.+)$/, 'pipelines', ['name']],
  [/^mtaio_registry_(.+)$/, 'registries', ['name']],
  [/^mtaio_monitor_(.+)$/, 'monitors', ['name']],
  [/^mtaio_profiler_(.+)$/, 'profilers', ['name']],
  [/^((?:system|process)_.+)$/, 'machine', []],
];

/** The metrics of the sections that the server describes, each with the id of its section. */
const described = new Map();

/** The last metric that was looked up, since the series of a metric follow each other. */
let lastLookup = {};

/** Returns a metric's row of `PLACES`, with the pattern's match in place of the pattern. */
function lookUp(metric) {
  if (lastLookup.metric !== metric) {
    const row = PLACES.find(([pattern]) => pattern.test(metric));
    lastLookup = { metric, row: row?.with(0, row[0].exec(metric)) };
  }
  return lastLookup.row;
}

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
  const row = lookUp(metric);
  if (row) {
    const [match, section, ownNames, kind = ''] = row;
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

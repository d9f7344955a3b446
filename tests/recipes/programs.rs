//! Runs the programs in `examples/recipes` as doctests, which share one binary.
//!
//! A program that needs a database driver or a broker's client is a doctest of a crate that has it.

#![cfg(doctest)]

/// The second argument has rustdoc's attributes, such as `no_run`.
macro_rules! program {
    ($name:ident $(, $attributes:literal)?) => {
        #[doc = concat!(
            "```rust", $(",", $attributes,)? "\n",
            include_str!(concat!("../../examples/recipes/", stringify!($name), ".rs")),
            "```",
        )]
        mod $name {}
    };
}

program!(http_failover);
program!(http_webhooks);
program!(http_idempotency, "no_run");
program!(http_monitoring);
program!(call_graph_service, "no_run");
program!(call_graph_database);
program!(call_graph_gateway);
program!(streaming_gateway);
program!(streaming_drain, "no_run");
program!(hyper_connect_proxy);
program!(tutorial_prices, "no_run");
program!(tutorial_smol);
program!(policy_hedge);
program!(policy_optional_parts);
program!(retry_own_errors);
program!(retry_other_errors);
program!(retry_own_loop);
program!(retry_reconnect);
program!(retry_reqwest_errors);
program!(breaker_wait);
program!(failover_overload);
program!(failover_health_check);
program!(cache_between_tasks);
program!(cache_refresh);
program!(cache_slow_loads);
program!(cache_errors);
program!(cache_access_token);
program!(shared_cache_change_row);
program!(shared_cache_tags);
program!(batcher_bad_id);
program!(batcher_blocking_model);
program!(debouncer_autosave);
program!(debouncer_delete);
program!(writer_offsets);
program!(writer_http, "no_run");
program!(writer_cli);
program!(queue_accept_loop);
program!(event_slow_handler);
program!(event_from_sync_code);
program!(stream_log_consumer);
program!(stream_latest_value);
program!(stream_download);
program!(stream_window_per_key);
program!(stream_idle_groups);
program!(pipeline_import);
program!(pipeline_digests);
program!(pipeline_slow_tenant);
program!(pipeline_checkpoint, "no_run");
program!(runtimes_shop, "standalone_crate");
program!(limit_per_host);
program!(limit_urgent_calls);
program!(limit_tenant_turns);
program!(limit_vendor_quota);
program!(limit_shared, "no_run");
program!(lease_leader_election, "no_run");
program!(lease_at_most_once, "no_run");
program!(limit_plans);
program!(testing_log_replay, "test_harness");
program!(testing_outage_drill, "test_harness");
program!(testing_overload, "test_harness");
program!(testing_tokio_host, "test_harness");
program!(jobs_service, "no_run");
program!(jobs_test, "test_harness");
program!(jobs_nightly, "no_run");
program!(jobs_trace_links);
program!(jobs_progress);
program!(jobs_tenants);
program!(jobs_pipeline, "no_run");
program!(jobs_newsletter);
program!(jobs_wait_for_webhook);
program!(jobs_fan_in);
program!(steps_undo);
program!(supervisor_queue_worker, "no_run");
program!(supervisor_tokio_token);
program!(supervisor_tenants, "no_run");
program!(shutdown_service, "no_run");
program!(shutdown_cancelled_request);
program!(shutdown_disconnect);
program!(broker_distant);
program!(stream_in_sequence, "no_run");
program!(stream_log_shipper);
program!(stream_tenant_outage);
program!(deploy_test, "test_harness");
program!(monitor_error_rate);
program!(monitor_latency);
program!(monitor_routes);
program!(monitor_stopped_loop);
program!(tracing_task_locals);
program!(tracing_opentelemetry);
program!(settings_own_keys, "no_run");
program!(settings_per_tenant);
program!(callback_state);
program!(serverless_push, "no_run");
program!(library_client, "test_harness");
program!(stream_flush_channel);
program!(library_ported, "test_harness");
program!(pipeline_transform);
program!(limit_custom);
program!(error_enum);
program!(error_not_general_enough);

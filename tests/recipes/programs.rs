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
program!(http_host_limits);
program!(http_webhooks);
program!(http_idempotency, "no_run");
program!(http_monitoring);
program!(call_graph_service, "no_run");
program!(call_graph_database);
program!(call_graph_gateway);
program!(streaming_gateway);
program!(streaming_two_lists);
program!(streaming_drain, "no_run");
program!(hyper_client);
program!(hyper_flush);
program!(hyper_connect_proxy);
program!(tutorial_prices, "no_run");
program!(tutorial_smol);
program!(policy_stream);
program!(policy_hedge);
program!(policy_fallback);
program!(policy_optional_parts);
program!(retry_own_errors);
program!(retry_other_errors);
program!(retry_certain_errors);
program!(retry_own_loop);
program!(retry_reconnect);
program!(retry_reqwest_errors);
program!(breaker_max_silence);
program!(breaker_five_failures);
program!(breaker_outer_retry);
program!(breaker_wait);
program!(failover_client);
program!(failover_overload);
program!(failover_limits);
program!(failover_health_check);
program!(time_cascade);
program!(cache_between_tasks);
program!(cache_invalidate_on);
program!(cache_refresh);
program!(cache_slow_loads);
program!(cache_errors);
program!(cache_access_token);
program!(cache_by_size);
program!(shared_cache_change_row);
program!(shared_cache_stale);
program!(shared_cache_tags);
program!(batcher_bad_id);
program!(batcher_gpu_model);
program!(batcher_blocking_model);
program!(debouncer_autosave);
program!(debouncer_delete);
program!(debouncer_limit_calls);
program!(writer_offsets);
program!(writer_http, "no_run");
program!(writer_cli);
program!(queue_workers);
program!(queue_retry_tasks);
program!(queue_accept_loop);
program!(event_stream);
program!(event_pipe);
program!(event_slow_handler);
program!(event_from_sync_code);
program!(event_wait_for);
program!(event_pipeline_handler);
program!(stream_time_windows);
program!(stream_log_consumer);
program!(stream_latest_value);
program!(stream_reconnect);
program!(stream_download);
program!(stream_window_per_key);
program!(stream_idle_groups);
program!(pipeline_dead_letters);
program!(pipeline_single_items);
program!(pipeline_import);
program!(pipeline_more_cores);
program!(pipeline_in_flight);
program!(pipeline_ingestion);
program!(pipeline_fail_batch);
program!(pipeline_digests);
program!(pipeline_slow_tenant);
program!(pipeline_over_queue);
program!(pipeline_stop);
program!(pipeline_ordered_import);
program!(pipeline_checkpoint, "no_run");
program!(pipeline_fail_fast);
program!(pipeline_keep_source);
program!(runtimes_shop, "standalone_crate");
program!(jobs_receipts, "no_run");
program!(limit_per_client);
program!(limit_per_host);
program!(limit_urgent_calls);
program!(limit_tenant_turns);
program!(limit_vendor_quota);
program!(limit_adaptive);
program!(limit_shared, "no_run");
program!(lease_leader_election, "no_run");
program!(lease_at_most_once, "no_run");
program!(limit_plans);
program!(testing_log_replay, "test_harness");
program!(testing_outage_drill, "test_harness");
program!(testing_overload, "test_harness");
program!(testing_tokio_host, "test_harness");
program!(testing_bad_network, "test_harness");
program!(jobs_service, "no_run");
program!(jobs_test, "test_harness");
program!(jobs_lone_queue);
program!(jobs_nightly, "no_run");
program!(jobs_debounce);
program!(jobs_trace_links);
program!(jobs_progress);
program!(jobs_tenants);
program!(jobs_pipeline, "no_run");
program!(jobs_newsletter);
program!(jobs_wait_for_webhook);
program!(jobs_fan_in);
program!(steps_undo);
program!(steps_cursor);
program!(steps_crash_test, "test_harness");
program!(supervisor_queue_worker, "no_run");
program!(supervisor_fixed_rate);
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
program!(monitor_call);
program!(monitor_error_rate);
program!(monitor_latency);
program!(monitor_routes);
program!(monitor_hung_call);
program!(monitor_stopped_loop);
program!(monitor_collector);
program!(monitor_progress);
program!(tracing_names, "standalone_crate");
program!(tracing_task_locals);
program!(tracing_opentelemetry);
program!(tracing_fallback);
program!(settings_detached);
program!(settings_own_keys, "no_run");
program!(settings_per_tenant);
program!(callback_state);
program!(serverless_push, "no_run");
program!(sim_stall);
program!(library_client, "test_harness");
program!(stream_flush_channel);
program!(library_ported, "test_harness");
program!(pipeline_transform);
program!(limit_custom);
program!(error_enum);
program!(error_enum_with_from);
program!(error_not_general_enough);

-- The rows that the routines of schema_3.sql stored at 1800000000000000 µs, dumped with `pg_dump --data-only`.
-- Never regenerate it.
set session_replication_role = replica;
COPY mtaio.cache (key_hash, key, value, expires_at) FROM stdin;
\\x923fe53966c6cd9343e11af776cd4b05be315ea4b200b02e4d5dfb0f929b73bf	\\x656e747279	\\x76616c7565	1800003600000000
\.
COPY mtaio.cache_client (id, revoked, delete_at) FROM stdin;
\.
COPY mtaio.job (queue, id, number, state, at, turn, place, since, key, group_name, priority, body, size, pushed_at, remember, attempts, fence, progress, has_steps, is_cancelling, is_removed, is_result_evicted, error, result, successor, pending, anchor, delay_reason, was_postponed, history, compensates, is_compensating, is_displaced, is_woken, revoked_fence, successor_anchor, successor_place, successor_joins_at) FROM stdin;
1	\\x64656164	1	dead	6	\N	2	1800000000000000	\\x64656164	\\x	2	1800000000000002	1	1800000000000000	3600000000	1	\N	\N	f	f	f	f	\\x6e6f20737563682075736572	\N	\N	\N	\N	\N	f	\N	f	f	f	f	\N	\N	\N	\N
1	\\x6661696c6564	8	delayed	1800003600000000	\N	9	1800000000000000	\\x6661696c6564	\\x	2	1800000000000003	1	1800000000000000	3600000000	1	\N	\N	f	f	f	f	\\x74727920616761696e	\N	\N	\N	\N	awaiting_retry	f	\N	f	f	f	f	\N	\N	\N	\N
1	\\x737563636565646564	15	succeeded	1800003600000000	\N	16	1800000000000000	\\x737563636565646564	\\x	2	1800000000000004	1	1800000000000000	3600000000	1	\N	\N	f	f	f	f	\N	\\x3432	\N	\N	\N	\N	\N	\N	f	f	f	f	\N	\N	\N	\N
1	\\x72756e6e696e67	22	running	\N	25	23	1800000000000000	\\x72756e6e696e67	\\x	2	1800000000000005	1	1800000000000000	3600000000	1	1800000000000003	\N	f	f	f	f	\N	\N	("\\\\x72756e6e696e67","\\\\x72756e6e696e67","\\\\x",2,1800000000000006,1,3600000000,t,,1800000000000001,1800000000000000,1800000000000000,,0)	\N	\N	\N	\N	\N	f	f	f	f	\N	\N	27	\N
1	\\x77616974696e67	28	waiting	29	29	29	1800000000000000	\\x77616974696e67	\\x	2	1800000000000007	1	1800000000000000	3600000000	0	\N	\N	f	f	f	f	\N	\N	\N	\N	\N	\N	\N	\N	f	f	f	f	\N	\N	\N	\N
1	\\x7363686564756c6564	31	delayed	1800003600000000	\N	\N	\N	\\x7363686564756c6564	\\x	2	1800000000000008	1	1800000000000000	3600000000	0	\N	\N	f	f	f	f	\N	\N	\N	\N	\N	\N	\N	\N	f	f	f	f	\N	\N	\N	\N
\.
COPY mtaio.job_attempt (queue, fence, id, status, result) FROM stdin;
1	1800000000000003	\\x72756e6e696e67	open	\N
\.
COPY mtaio.job_body (number, payload, attributes, queue, push) FROM stdin;
1800000000000002	\\x31	\\x	\N	\N
1800000000000003	\\x31	\\x	\N	\N
1800000000000005	\\x32	\\x	\N	\N
1800000000000006	\\x33	\\x	\N	\N
1800000000000007	\\x34	\\x	\N	\N
1800000000000008	\\x36	\\x	\N	\N
1800000000000009	\\x35	\\x	\\x6f6c64	("\\\\x66353761316334352d613161352d343035622d386366622d663363383632643461323138",,"\\\\x",2,1800000000000009,1,600000000,f,,1800000000000000,0,1799157984358197,,)
\.
COPY mtaio.job_group (queue, name, version, waiting, delayed, running, dead, ready, first_ready, turns, is_paused, not_before, is_blocked, timer) FROM stdin;
1	\\x	32	1	2	1	1	{0,1,0}	{0,29,0}	{NULL,29,NULL}	f	0	f	\N
\.
COPY mtaio.job_inbox (queue, number, xid, push) FROM stdin;
\\x6f6c64	1800000000000002	812	("\\\\x66353761316334352d613161352d343035622d386366622d663363383632643461323138",,"\\\\x",2,1800000000000009,1,600000000,f,,1800000000000000,0,1800000000000000,1800000000000002,)
\.
COPY mtaio.job_step (body, name, value) FROM stdin;
\.
COPY mtaio.lease (key, fence, holder, ends_at, ttl, waiters, delete_at) FROM stdin;
\\x6d7461696f3a6c656173653a6c6561646572	1800000000000000	old	1800003600000000	3600000000	{}	1800090000000000
\\x6d7461696f3a6f6e63653a7265706f7274737c636c61696d6564	1800000000000000	old	1800003600000000	3600000000	{}	1800003600000000
\.
COPY mtaio.queue (id, name, gauge) FROM stdin;
1	\\x6f6c64	\N
\.
COPY mtaio.queue_state (queue, version, name, now, clock, fence, is_paused, lease, max_jobs, max_dead, max_remembered, max_result_bytes, max_running, max_running_per_group, max_jobs_per_group, max_dead_per_group, rate_interval, rate_window, max_priority_wait, waiting, delayed, running, dead, remembered, result_bytes, groups, blocked_groups, eligible, idle, served, first_due, first_lease, first_forget, first_result, first_unblock, first_group_expiry, first_active_group, first_idle_turn, backlog, first_inbox, inbox_snapshot, inbox_group, inbox_priority, inbox_epoch, inbox_counted, last_forgotten_push) FROM stdin;
1	14	\\x6f6c64	\N	32	1800000000000003	f	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	\N	1	2	1	1	1	2	0	0	{0,1,0}	{0,0,0}	{0,1800000000000003,0}	1800003600000000	\N	1800003600000000	1800003600000000	\N	\N	32	{NULL,NULL,NULL}	0	0	784:784:	\\x	0	1800000000000001	0	\N
\.
SELECT pg_catalog.setval('mtaio.gauge_1', 4294967301, true);
SELECT pg_catalog.setval('mtaio.job_body_number', 1800000000000009, true);
SELECT pg_catalog.setval('mtaio.job_epoch', 1800000000000001, true);
SELECT pg_catalog.setval('mtaio.job_flush', 1, true);
SELECT pg_catalog.setval('mtaio.job_inbox_number', 1800000000000002, true);
SELECT pg_catalog.setval('mtaio.job_server', 1799157976335220, true);
SELECT pg_catalog.setval('mtaio.queue_id_seq', 1, true);

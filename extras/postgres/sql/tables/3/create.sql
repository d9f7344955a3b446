-- This blocks no queries. It stops autovacuum, which only yields to a longer wait than alter.sql can afford.
lock table mtaio.queue, mtaio.queue_state, mtaio.job in share update exclusive mode;

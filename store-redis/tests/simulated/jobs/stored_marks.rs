//! A queue with marks, as an earlier release stored it.

use mtaio_redis::jobs::RedisJobs;
use mtaio_sim::Sim;
use mtaio_sim::redis::Reply;

use super::World;
use crate::support::marked::expect_marks;

/// One command per line, with `|` after each argument. Never regenerate it.
const COMMANDS: &str = include_str!("marks.txt");

#[test]
fn a_queue_with_marks_is_read() {
    Sim::run(0, |sim| async move {
        let world = World::new(&sim);
        for line in COMMANDS.lines() {
            let command = Vec::from_iter(line.split_terminator('|').map(str::as_bytes));
            assert_eq!(world.redis.call(&command), Reply::Integer(1), "{line}");
        }
        expect_marks(&sim, RedisJobs::new(&world.client())).await;
    });
}

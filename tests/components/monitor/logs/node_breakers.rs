//! The breaker of a dead cache node opens every second, but doesn't flood the log.

use mtaio::RuntimeExt;
use mtaio::cache::{DistributedCache, FaultNode, LayeredCache, Link, MemoryNode, NodeFaults};
use mtaio::policy::CircuitBreaker;
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::logged;

/// Loads two keys a second while the node goes through `phases`, each with its number of seconds.
/// Returns the lines above `DEBUG`.
fn log_of(phases: &[(Link, u32)]) -> Vec<String> {
    let (mut lines, _) = logged(async |rt: Sim| {
        let memory = MemoryNode::new(&rt, 1 << 20).unwrap();
        let node = FaultNode::new(&rt, memory, NodeFaults::new()).unwrap();
        let shared = DistributedCache::builder()
            .namespace("mtaio")
            .node("ada", node.clone())
            .build(&rt)
            .unwrap();
        let cache =
            LayeredCache::<u32, u32>::builder(&shared).local_ttl(ms(60_000)).build().unwrap();

        let mut keys = 0..;
        for &(link, seconds) in phases {
            node.set_link(link);
            for key in keys.by_ref().take(2 * seconds as usize) {
                cache.get_or_load(&key, async || Ok::<_, String>(Some(key))).await.unwrap();
                rt.sleep(ms(500)).await;
            }
        }
    });
    lines.retain(|line| !line.starts_with("DEBUG"));
    lines
}

fn count(lines: &[String], text: &str) -> usize {
    lines.iter().filter(|line| line.contains(text)).count()
}

#[test]
#[ignore = "slow"]
fn an_outage_of_half_an_hour_is_logged_once_a_minute() {
    let lines = log_of(&[(Link::Down, 1_790), (Link::Up, 60)]);
    let counts = ["opened", "is half-open", "closed", "continues despite"];
    assert_eq!(counts.map(|text| count(&lines, text)), [30, 30, 1, 30]);
    assert_eq!(lines.len(), 91, "{lines:#?}");

    let node = "namespace=\"mtaio\" node=\"ada\"";
    assert!(lines.contains(&format!("WARN [] a circuit breaker opened open_for=1s {node}")));
    assert_eq!(lines[90], format!("INFO [] a circuit breaker closed {node}"));
}

#[test]
fn a_flapping_node_is_logged_once_a_minute() {
    let lines = log_of(&[(Link::Down, 10), (Link::Up, 10)].repeat(15));
    let states = ["opened", "is half-open", "closed"];
    assert_eq!(states.map(|text| count(&lines, text)), [5, 5, 5], "{lines:#?}");
}

#[test]
fn a_programs_own_breaker_logs_every_opening() {
    let (lines, _) = logged(async |rt: Sim| {
        let breaker = CircuitBreaker::builder(&rt).min_calls(1).probes(1).open_for(ms(1_000));
        let breaker = breaker.build().unwrap();
        for _ in 0..10 {
            breaker.run(async { Err::<(), _>("down") }).await.unwrap_err();
            rt.sleep(ms(1_000)).await;
        }
    });
    assert_eq!(count(&lines, "a circuit breaker opened"), 10);
}

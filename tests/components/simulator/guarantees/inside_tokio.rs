//! Mixing a simulation with tokio gives a message that names the cause and the fix.

use std::future::pending;
use std::time::Duration;

use mtaio_sim::Sim;

const INSIDE: &str = "Start the simulation from a plain `#[test]`";

async fn many_sends(_rt: Sim) {
    let (sender, _receiver) = tokio::sync::mpsc::channel(1_000);
    for number in 0..1_000 {
        sender.send(number).await.unwrap();
    }
}

#[test]
fn tokio_channels_work_in_a_plain_test() {
    Sim::run(0, many_sends);
}

#[tokio::test]
async fn a_stall_inside_tokio_names_the_runtime() {
    let report = Sim::try_run(0, many_sends).unwrap_err().to_string();
    assert!(report.contains(INSIDE), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_runtime_is_named_only_if_the_simulation_blocks_it() {
    let deadlock = || Sim::try_run(0, |_rt| pending::<()>()).unwrap_err().to_string();
    let in_block_on = deadlock();
    assert!(in_block_on.contains(INSIDE), "{in_block_on}");
    let in_task = tokio::spawn(async move { deadlock() }).await.unwrap();
    assert!(in_task.contains(INSIDE), "{in_task}");
    let in_blocking_pool = tokio::task::spawn_blocking(deadlock).await.unwrap();
    assert!(!in_blocking_pool.contains(INSIDE), "{in_blocking_pool}");
}

#[test]
fn tokio_spawn_and_timers_name_their_replacements() {
    let calls: [fn(); 2] =
        [|| drop(tokio::spawn(async {})), || drop(tokio::time::sleep(Duration::ZERO))];
    for call in calls {
        let report = Sim::try_run(0, |_rt| async move { call() }).unwrap_err().to_string();
        assert!(report.contains("Use `rt.spawn`, `rt.sleep`"), "{report}");
        assert!(!report.contains(INSIDE), "{report}");
    }
}

//! Checks that costs grow linearly.

use std::fs;
use std::thread;

/// Fails if ten times the work takes far more than ten times the CPU time, as quadratic work does.
/// Checks nothing except on Linux, which reports per-thread CPU time.
#[track_caller]
pub fn grows_with_the_work(what: &str, mut work: impl FnMut(usize)) {
    const FEW: usize = 1_000;
    let mut cost = |count| {
        let costs = (0..3).filter_map(|_| {
            let begun = processor_time()?;
            work(count);
            Some(processor_time()? - begun)
        });
        costs.min()
    };
    let Some((few, many)) = cost(FEW).zip(cost(10 * FEW)) else { return };
    assert!(many < 35 * few.max(500_000), "{what}: {few} ns, and {many} ns for ten times as many");
}

/// This thread's CPU time, in nanoseconds.
fn processor_time() -> Option<u64> {
    // Under Wine the file exists too, but it describes Wine's server.
    if !cfg!(target_os = "linux") {
        return None;
    }
    // The system updates the time when the thread yields.
    thread::yield_now();
    fs::read_to_string("/proc/thread-self/schedstat").ok()?.split(' ').next()?.parse().ok()
}

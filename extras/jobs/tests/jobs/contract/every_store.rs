//! The shared scenarios on the stores of this crate.

use std::time::Duration;

use mtaio_jobs::MemoryStore;
use mtaio_sim::Sim;

use crate::support::proxy::Proxy;
use crate::support::scenarios::crash_loop;

mod memory {
    crate::support::scenarios::run_scenarios!(|_| mtaio_jobs::MemoryStore::new());
    crate::together::run_together!(|_| mtaio_jobs::MemoryStore::new());
}

mod file {
    use mtaio_jobs::{FileStore, MemoryDisk};

    crate::support::scenarios::run_scenarios!(|_| FileStore::open_on(&MemoryDisk::new()).unwrap());
    crate::together::run_together!(|_| FileStore::open_on(&MemoryDisk::new()).unwrap());
}

#[test]
fn healthy_jobs_survive_a_crash_loop_with_any_number_of_attempts() {
    for (seed, max_attempts) in (0..).zip([2, 3, 5, 20].repeat(3)) {
        Sim::run(seed, |sim| async move {
            let (store, lease) = (Proxy::new(MemoryStore::new()), Duration::from_secs(30));
            let dead = crash_loop(&sim, &store, 20, max_attempts, lease).await;
            assert_eq!(dead, [0], "{max_attempts} attempts");
        });
    }
}

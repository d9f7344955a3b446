//! Deprecated names keep their behavior.

#![expect(deprecated, reason = "they have to work")]

use mtaio_jobs::store::End;
use mtaio_jobs::{JobQueue, MemoryStore};
use mtaio_sim::Sim;

use crate::support::direct::{Direct, ids, job};

#[test]
fn repeat_and_repeat_all_retry_dead_jobs() {
    Sim::run(0, |sim| async move {
        let store = MemoryStore::new();
        let queue = JobQueue::<String>::builder("mails").build(&sim, store.clone()).unwrap();
        let store = Direct::new(&sim, store);
        for id in ["a", "b", "c"] {
            let attempt = store.begin(job(id)).await;
            store.end(&attempt, End::given_up("no such address")).await;
        }

        assert!(queue.repeat("b").await.unwrap());
        assert!(!queue.repeat("b").await.unwrap());
        assert_eq!(queue.repeat_all().await.unwrap(), 2);
        assert_eq!(ids(&store.drain(3).await), ["b", "a", "c"]);
    });
}

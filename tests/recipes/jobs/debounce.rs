//! A page that is indexed once after each burst of edits.

use mtaio::RuntimeExt;
use mtaio_jobs::Jobs;

use super::simulated::{call, sim, simulate, sleep, store};
use crate::support::{Fault, MINUTE, Service};

recipe!("examples/recipes/jobs_debounce.rs", upload);

const SEARCH: Service = Service("search");

/// The service records the first digits of the key.
async fn upload(_page: u64, key: String) -> anyhow::Result<()> {
    call(SEARCH, u64::from_str_radix(&key[..8], 16)?).await
}

#[test]
fn each_burst_has_its_own_key_which_its_retries_keep() {
    simulate(async || {
        SEARCH.inject(Fault::Hang, 1..=1);
        SEARCH.inject(Fault::Fail, 2..=2);
        let jobs = Jobs::builder(&sim(), store()).defaults(|queue| queue.timeout(MINUTE));
        let jobs = jobs.register(reindex).build()?;
        let _workers = sim().spawn(jobs.workers(1, ()).into_future());

        for _burst in 0..2 {
            for _edit in 0..3 {
                jobs.push(&Reindex { page: 7 }).await?;
            }
            sleep(5 * MINUTE).await;
        }

        let keys = SEARCH.succeeded();
        assert_ne!(keys[0], keys[1]);
        assert_eq!(SEARCH.called(), [keys[0], keys[0], keys[0], keys[1]]);
        Ok(())
    });
}

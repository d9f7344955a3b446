//! Each key gets ten puts, and is then saved.

use std::convert::Infallible;
use std::hint::black_box;

use mtaio::batch::Debouncer;

use crate::catalog::Catalog;
use crate::delay_queue::{ByHand, QUIET};
use crate::harness::{Benchmark, TokioHost};
use crate::{check, yield_once};

const PUTS_PER_KEY: u64 = 10;

pub(crate) fn list<'a>(catalog: &mut Catalog<'a>, host: &'a TokioHost) {
    for keys in [10, 10_000] {
        catalog.add(format!("`Debouncer`, per put to {keys} keys"), move || Ok(puts(host, keys)));
    }
}

async fn save(pair: (u64, u64)) -> Result<(), Infallible> {
    black_box(pair);
    Ok(())
}

fn puts(host: &TokioHost, keys: u64) -> Benchmark {
    let rt = host.adapter.clone();
    let ours = host.side(move |count| {
        let debouncer = Debouncer::builder(&rt, QUIET, None).build(save);
        async move {
            let debouncer = debouncer?;
            for _ in 0..count / PUTS_PER_KEY / keys {
                for value in 0..PUTS_PER_KEY {
                    (0..keys).try_for_each(|key| debouncer.put(key, value))?;
                    yield_once().await;
                }
                check("unsaved keys", debouncer.flush(QUIET).await.len() as u64, 0)?;
            }
            check("saves", debouncer.stats().calls, count / PUTS_PER_KEY)
        }
    });

    let theirs = host.side(move |count| async move {
        let mut debouncer = ByHand::default();
        for _ in 0..count / PUTS_PER_KEY / keys {
            for value in 0..PUTS_PER_KEY {
                (0..keys).for_each(|key| debouncer.put(key, value));
                yield_once().await;
            }
            for (key, (value, timer)) in debouncer.values.drain() {
                debouncer.timers.remove(&timer);
                save((key, value)).await?;
            }
        }
        Ok(())
    });

    Benchmark::new(ours).operations(100_000).peer("`DelayQueue` and a map", None, theirs)
}

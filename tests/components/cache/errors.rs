//! A load's error keeps its type and its meaning behind a plain `?`.

#![allow(clippy::expect_used, reason = "a test may fail")]

use mtaio::cache::{DistributedCache, LayeredCache, LayeredError, LoadError, MemoryNode};
use mtaio::error::find_cause;
use mtaio::{GiveUp, Runtime, TtlCache};
use mtaio_test::LONG;

#[derive(Debug, thiserror::Error)]
#[error("no such item")]
struct NotFound;

fn caches(rt: &impl Runtime) -> anyhow::Result<(TtlCache<u32, u32>, LayeredCache<u32, u32>)> {
    let node = MemoryNode::new(rt, 1 << 20)?;
    let shared = DistributedCache::builder().namespace("items").node("ada", node).build(rt)?;
    Ok((TtlCache::new(rt, 10)?, LayeredCache::builder(&shared).local_ttl(LONG).build()?))
}

async fn a_plain_question_mark_keeps_the_error_of_a_load<R: Runtime>(rt: R) {
    let (local, layered) = caches(&rt).expect("valid settings");
    let local = async { Ok(local.get_or_load(&7, async || Err(GiveUp::new(NotFound))).await?) };
    let layered = async { Ok(layered.get_or_load(&7, async || Err(GiveUp::new(NotFound))).await?) };

    let results: [anyhow::Result<_>; 2] = [local.await.map(Some), layered.await];
    for result in results {
        let error = result.expect_err("the load should fail");
        assert!(find_cause::<NotFound>(error.as_ref()).is_some(), "{error:#}");
        assert!(GiveUp::is_in(error.as_ref()), "{error:#}");
    }
}

async fn into_std_converts_a_string<R: Runtime>(rt: R) {
    let (local, layered) = caches(&rt).expect("valid settings");
    let local = local.get_or_load(&7, async || Err("down".to_owned())).await;
    let layered = layered.get_or_load(&7, async || Err("down".to_owned())).await;

    let errors: [anyhow::Error; 2] = [
        local.map_err(LoadError::into_std).expect_err("the load should fail").into(),
        layered.map_err(LayeredError::into_std).expect_err("the load should fail").into(),
    ];
    for error in errors {
        assert_eq!(format!("{error:#}"), "the value could not be loaded: down");
    }
}

mtaio_test::on_every_runtime!(
    a_plain_question_mark_keeps_the_error_of_a_load,
    into_std_converts_a_string,
);

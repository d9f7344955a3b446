//! A loader's `GiveUp` removes the stale value. Any other error leaves it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures::join;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode, TtlCache, TtlCacheBuilder};
use mtaio::{GiveUp, Runtime, RuntimeExt};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{Gate, eventually, ms, on_every_runtime};

const HOUR: Duration = Duration::from_hours(1);

type Grants = Arc<TtlCache<u32, u32>>;

fn revoked() -> anyhow::Error {
    anyhow::Error::new(GiveUp::new("403")).context("can't load the grant")
}

fn down() -> anyhow::Error {
    anyhow!("503")
}

fn builder() -> TtlCacheBuilder<u32, u32> {
    TtlCache::builder(100).default_ttl(HOUR).stale_on_error(HOUR)
}

/// Returns a cache whose keys 7 and 8 have the stale value 1.
async fn expired<R: Runtime>(rt: &R, builder: TtlCacheBuilder<u32, u32>) -> Grants {
    let grants = Arc::new(builder.build(rt).expect("valid settings"));
    grants.insert_with_ttl(7, 1, ms(1));
    grants.insert_with_ttl(8, 1, ms(1));
    rt.sleep(ms(5)).await;
    grants
}

#[derive(Clone, Copy, Debug)]
enum Method {
    Load,
    Refresh,
    Many,
}

impl Method {
    const ALL: [Self; 3] = [Self::Load, Self::Refresh, Self::Many];

    async fn get(self, grants: &Grants, key: u32, error: fn() -> anyhow::Error) -> Option<u32> {
        let load = move || async move { Err(error()) };
        match self {
            Self::Load => grants.get_or_load(&key, load).await.ok(),
            Self::Refresh => grants.get_or_refresh(&key, load).await.ok(),
            Self::Many => {
                let load = async |_| Err::<[(u32, u32); 0], _>(error());
                grants.get_or_load_many(&[key], load).await.ok()?[0]
            }
        }
    }
}

async fn a_revoked_grant_is_not_served<R: Runtime>(rt: R) {
    for method in Method::ALL {
        let builders = [
            builder(),
            builder().soft_timeout(HOUR),
            builder().finish_loads_within(HOUR),
            builder().error_ttl(HOUR),
        ];
        for builder in builders {
            let grants = expired(&rt, builder).await;
            assert_eq!(method.get(&grants, 7, revoked).await, None, "{method:?}");
            // It doesn't come back in an outage, and other keys keep their values.
            assert_eq!(method.get(&grants, 7, down).await, None, "{method:?}");
            assert_eq!(method.get(&grants, 8, down).await, Some(1), "{method:?}");
        }
    }
}

async fn waiters_get_the_error_too<R: Runtime>(rt: R) {
    for method in Method::ALL {
        let grants = expired(&rt, builder()).await;
        let gate = Gate::default();
        let load = async || {
            gate.passed().await;
            Err(revoked())
        };
        let waiter = async {
            rt.sleep(ms(2)).await;
            let open = async {
                rt.sleep(ms(2)).await;
                gate.open();
            };
            join!(method.get(&grants, 7, down), open).0
        };
        let (first, second) = join!(grants.get_or_load(&7, load), waiter);
        assert_eq!((first.ok(), second), (None, None), "{method:?}");
    }
}

async fn a_background_reload_removes_it<R: Runtime>(rt: R) {
    for builder in [builder(), builder().finish_loads_within(HOUR)] {
        let grants = expired(&rt, builder.stale_while_revalidate(HOUR)).await;
        assert_eq!(Method::Refresh.get(&grants, 7, revoked).await, Some(1));
        eventually(&rt, "the reload fails", || grants.stats().load_failures == 1).await;
        assert_eq!(Method::Refresh.get(&grants, 7, down).await, None);
    }
}

async fn a_value_inserted_during_the_load_stays<R: Runtime>(rt: R) {
    let grants = expired(&rt, builder()).await;
    let load = async || {
        grants.insert(7, 2);
        Err(revoked())
    };
    assert_eq!(grants.get_or_load(&7, load).await.ok(), Some(2));
    assert_eq!(grants.get(&7), Some(2));
}

on_every_runtime!(
    a_revoked_grant_is_not_served,
    waiters_get_the_error_too,
    a_background_reload_removes_it,
    a_value_inserted_during_the_load_stays,
);

#[test]
fn a_refresh_ahead_keeps_the_value_until_it_expires() {
    Sim::run(0, |rt| async move {
        let grants = Arc::new(builder().refresh_ahead(0.5).build(&rt).unwrap());
        grants.insert(7, 1);
        rt.sleep(HOUR * 3 / 4).await;
        assert_eq!(Method::Refresh.get(&grants, 7, revoked).await, Some(1));
        rt.sleep(ms(1)).await;
        assert_eq!((grants.get(&7), grants.stats().load_failures), (Some(1), 1));

        rt.sleep(HOUR / 2).await;
        assert_eq!(Method::Refresh.get(&grants, 7, down).await, None);

        // A new value can become stale again.
        grants.insert(7, 2);
        rt.sleep(HOUR * 3 / 2).await;
        assert_eq!(Method::Refresh.get(&grants, 7, down).await, Some(2));
    });
}

/// Returns a layered cache whose keys 7 and 8 have the stale value 1.
async fn layered(rt: &Sim, revalidates: bool) -> anyhow::Result<LayeredCache<u32, u32>> {
    let node = MemoryNode::new(rt, 1 << 20)?;
    let invalidations = node.invalidations(100)?;
    let shared = DistributedCache::builder().namespace("grants").default_ttl(HOUR / 60);
    let shared = shared.node("cache-1", node).build(rt)?;
    let grants = LayeredCache::builder(&shared).invalidations(invalidations).stale_on_error(HOUR);
    let grants = if revalidates { grants.stale_while_revalidate(HOUR) } else { grants }.build()?;
    for key in [7, 8] {
        grants.get_or_load(&key, async || Ok::<_, GiveUp>(Some(1))).await?;
    }
    rt.sleep(HOUR / 59).await;
    Ok(grants)
}

#[test]
fn a_layered_cache_removes_its_near_value() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        for method in Method::ALL {
            let grants = layered(&rt, false).await.unwrap();
            let get = async |key, error: fn() -> anyhow::Error| {
                let load = move || async move { Err(error()) };
                match method {
                    Method::Load => grants.get_or_load(&key, load).await.ok()?,
                    Method::Refresh => grants.get_or_refresh(&key, load).await.ok()?,
                    Method::Many => {
                        let load = async |_| Err::<[(u32, u32); 0], _>(error());
                        grants.get_or_load_many(&[key], load).await.ok()?[0]
                    }
                }
            };
            assert_eq!(get(7, revoked).await, None, "{method:?}");
            assert_eq!(get(7, down).await, None, "{method:?}");
            assert_eq!(get(8, down).await, Some(1), "{method:?}");
        }
    });
}

#[test]
fn a_layered_cache_removes_it_after_a_background_reload() {
    Sim::explore(Explore::new().seeds(0..10), |rt| async move {
        let grants = layered(&rt, true).await.unwrap();
        let first = grants.get_or_refresh(&7, async || Err(revoked())).await;
        assert_eq!(first.ok(), Some(Some(1)));
        rt.sleep(ms(2_000)).await;
        assert!(grants.get_or_refresh(&7, async || Err(down())).await.is_err());
    });
}

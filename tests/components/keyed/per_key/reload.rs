//! New settings reach every component of a `PerKey`.

#![allow(clippy::unwrap_used, reason = "these are tests")]

use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use mtaio::Runtime;
use mtaio::keyed::PerKey;
use mtaio::policy::{Always, Policy, PolicySettings};
use mtaio_sim::Sim;
use mtaio_test::ms;

#[test]
fn a_reload_reaches_the_keys_beyond_the_limit() {
    Sim::run(0, async |rt| {
        let tenants = PerKey::<String, _>::builder(&rt).max_keys(1).build(|rt, _| {
            Policy::builder(rt).settings(&PolicySettings::default(), Always)?.build()
        });
        let tenants = tenants.unwrap();
        tenants.get("ada").unwrap();

        let new = PolicySettings { timeout: Some(ms(50)), retry: None, ..Default::default() };
        for policy in tenants.all_parts() {
            policy.apply(&new).unwrap();
        }

        for tenant in ["ada", "bob"] {
            let start = rt.now();
            tenants.get(tenant).unwrap().run(|_| pending::<Result<(), ()>>()).await.unwrap_err();
            assert_eq!(rt.now() - start, ms(50), "{tenant}");
        }
    });
}

/// Each `make` reloads after it has read the settings, as another thread might.
#[test]
fn a_component_that_a_reload_missed_is_created_once_more() {
    Sim::run(0, async |rt| {
        let version = AtomicU32::new(0);
        let this = Arc::new(OnceLock::<PerKey<u8, u32>>::new());
        let reloaded = Arc::downgrade(&this);
        let parts = PerKey::builder(&rt).build_with(
            |_| false,
            move |_, _| {
                let read = version.load(Ordering::Relaxed);
                if let Some(parts) = reloaded.upgrade().unwrap().get() {
                    version.store(1, Ordering::Relaxed);
                    assert_eq!(parts.all_parts().len(), 1, "the new key should not be listed yet");
                }
                Ok(read)
            },
        );
        let parts = this.get_or_init(|| parts.unwrap());
        assert_eq!((*parts.get(&7).unwrap(), parts.len()), (1, 1));
    });
}

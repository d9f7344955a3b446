//! A `PerKey` warns if it can't build a key's component.

use mtaio::RuntimeExt;
use mtaio::keyed::PerKey;
use mtaio::limit::ConcurrencyLimiter;
use mtaio_sim::Sim;
use mtaio_test::canary::CANARY;
use mtaio_test::ms;

use super::logged;

/// Only the tenant named [`CANARY`] has a quota of 0.
fn quotas(rt: &Sim, max_keys: usize) -> PerKey<String, ConcurrencyLimiter> {
    let builder = PerKey::<String, _>::builder(rt).max_keys(max_keys);
    let quota = |tenant: Option<&String>| if tenant.is_some_and(|it| it == CANARY) { 0 } else { 5 };
    builder.build(move |rt, tenant| ConcurrencyLimiter::new(rt, quota(tenant))).unwrap()
}

#[test]
fn a_component_that_cannot_be_built_is_logged_once_a_minute_with_its_cause() {
    let (lines, _) = logged(async |rt: Sim| {
        let quotas = quotas(&rt, 10);
        for _second in 0..150 {
            assert!(quotas.get(CANARY).is_err());
            rt.sleep(ms(1_000)).await;
        }
    });

    assert_eq!(lines.len(), 3, "{lines:?}");
    for line in lines {
        assert!(line.starts_with("WARN") && line.contains("ConcurrencyLimiter"), "{line}");
        assert!(line.contains("invalid `limit`: 0, expected"), "{line}");
        assert!(!line.contains(CANARY), "the key should not be logged");
    }
}

#[test]
fn keys_beyond_the_limit_share_a_component_without_a_warning() {
    let (lines, _) = logged(async |rt: Sim| {
        let quotas = quotas(&rt, 1);
        for tenant in ["acme", "globex", "initech"] {
            assert_eq!(quotas.get(tenant).unwrap().limit(), 5);
        }
    });
    assert_eq!(lines, [""; 0]);
}

#[test]
fn early_evictions_and_a_full_table_are_each_logged_once_a_minute() {
    let (lines, _) = logged(async |rt: Sim| {
        let builder = PerKey::<String, _>::builder(&rt).max_keys(1);
        let drafts = builder.build_with(|(): &()| false, |_, _| Ok(())).unwrap();
        for tenant in 0..10 {
            let _held = drafts.get(&format!("{CANARY}{tenant}")).unwrap();
            drafts.get(CANARY).unwrap_err();
        }
    });

    let [failed, evicted] = lines.as_slice() else { panic!("{lines:?}") };
    assert!(failed.starts_with("WARN") && failed.contains("invalid `max_keys`: 1"), "{failed}");
    assert!(evicted.starts_with("WARN") && evicted.contains("max_keys=1"), "{evicted}");
    assert!(!lines.concat().contains(CANARY), "the keys should not be logged");
}

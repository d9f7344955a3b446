use mtaio::keyed::PerKey;
use mtaio::limit::ConcurrencyLimiter;
use mtaio_threads::{check, on_threads};

#[test]
fn callers_with_the_same_key_share_one_component() {
    check(async |rt| {
        let limiters = PerKey::<u32, _>::builder(&rt)
            .max_keys(2)
            .build(|rt, _| ConcurrencyLimiter::new(rt, 1))?;

        let permits = on_threads([(); 2], async |()| limiters.get(&1).unwrap().try_acquire_owned());
        assert_eq!(permits.iter().flatten().count(), 1);
        assert_eq!(limiters.len(), 1);
        Ok(())
    });
}

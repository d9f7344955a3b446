//! A closed breaker allocates nothing, and reads the clock only for slow calls and windows of time.

use allocation_counter::measure;
use futures_util::FutureExt;
use mtaio::Runtime;
use mtaio::policy::BreakerSettings;
use mtaio_test::{Host, Probe, SmolGlobal, TokioCurrentThread, on_every_runtime};

use crate::policy::breaker::{DEFAULTS, SECOND, breaker, call};

on_every_runtime!(seeds = 3; the_clock_is_read_only_for_time_based_settings);

async fn the_clock_is_read_only_for_time_based_settings<R: Runtime>(rt: R) {
    let looks = |config: BreakerSettings| {
        let rt = Probe::new(&rt);
        let breaker = breaker(&rt, config);
        for _ in 0..100 {
            assert!(call(&breaker, true));
        }
        assert!(call(&breaker, false));
        let asked = rt.counts();
        assert_eq!((asked.sleep, asked.entropy, asked.other), (0, 0, 0));
        asked.now
    };
    assert_eq!(looks(DEFAULTS), 0);
    assert_eq!(looks(BreakerSettings { time_window: Some(SECOND), ..DEFAULTS }), 101);
    assert_eq!(
        looks(BreakerSettings { slow_after: Some(SECOND), slow_rate: 0.5, ..DEFAULTS }),
        202
    );
}

#[test]
fn it_allocates_nothing() {
    async fn allocations<R: Runtime>(rt: R) -> u64 {
        let breaker = breaker(&rt, BreakerSettings { window: 10, ..DEFAULTS });
        let once = || {
            assert!(call(&breaker, true));
            assert!(breaker.run(async { Ok::<_, ()>(1) }).now_or_never().is_some());
            assert!(call(&breaker, false));
        };
        (0..100).map(|_| measure(once).count_total).min().unwrap()
    }
    assert_eq!(TokioCurrentThread::run(allocations), 0);
    assert_eq!(SmolGlobal::run(allocations), 0);
    assert_eq!(measure(|| drop(std::hint::black_box(Box::new(1)))).count_total, 1);
}

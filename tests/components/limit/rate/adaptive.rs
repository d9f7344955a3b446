//! Rates that follow the reported load.

use std::assert_matches;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::{join, join_all};
use mtaio::limit::{AdaptiveRateLimiter, AdaptiveRateSettings, Rate, RateRule};
use mtaio::time::{Deadline, timeout};
use mtaio::{Retryable, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{
    Rng, WORKER, done_or_dropped, first_seeds, in_virtual_time, on_every_runtime, survives, watched,
};

use crate::limit::rate::{at, ms, per_second};

type Adaptive = AdaptiveRateLimiter<String>;

fn adaptive<R: Runtime>(rt: &R) -> Adaptive {
    let limiter = Adaptive::new(rt).initial(per_second(100)).expect("valid settings");
    limiter.between(per_second(50), per_second(200)).expect("valid range")
}

fn hertz(limiter: &Adaptive, id: &str, load: f64) -> f64 {
    (limiter.adjust_rate(id, load).expect("valid load").to_hertz() * 1e3).round() / 1e3
}

#[test]
fn by_default_a_rate_that_was_cut_grows_back_at_a_moderate_load() {
    Sim::run(0, |rt| async move {
        let limiter = adaptive(&rt);
        let steps = [(0.95, 80.0), (0.75, 80.0), (0.74, 84.0), (0.5, 88.2), (0.85, 88.2)];
        for (load, rate) in steps {
            assert_eq!(hertz(&limiter, "database", load), rate, "at a load of {load}");
        }
        for _ in 0..20 {
            hertz(&limiter, "database", 0.6);
        }
        assert_eq!(limiter.rate("database"), per_second(100), "it should stop at the initial rate");

        // A rate above the initial one stays.
        assert_eq!([0.4, 0.6].map(|load| hertz(&limiter, "database", load)), [120.0; 2]);
    });
}

/// Each response reports the load, which is 0.95 for one second. Calls take 500 ms.
async fn a_short_overload_that_every_response_reports_is_soon_over<R: Runtime>(rt: R) {
    let limiter = Adaptive::new(&rt).initial(per_second(100)).expect("valid settings");
    let overload = rt.now() + ms(1_000)..rt.now() + ms(2_000);

    while rt.now() < overload.end || limiter.rate("api").to_hertz() < 50.0 {
        limiter.acquire("api").await.expect("should be admitted");
        let call = {
            let (rt, limiter, overload) = (rt.clone(), limiter.clone(), overload.clone());
            async move {
                rt.sleep(ms(500)).await;
                let load = if overload.contains(&rt.now()) { 0.95 } else { 0.3 };
                limiter.adjust_rate("api", load).expect("valid load");
            }
        };
        rt.spawn(call).detach();
    }

    let took = rt.now() - overload.end;
    assert!(took < ms(10_000), "the rate took {took:?} to reach 50 per second");
    // Lets the last calls end.
    rt.sleep(ms(1_000)).await;
}

in_virtual_time!(seeds = 10; a_short_overload_that_every_response_reports_is_soon_over);

#[test]
fn by_default_cuts_are_one_period_apart_or_one_second() {
    let per_minute = Rate::per_minute(1).unwrap();
    // At 80 per second, a period has 12.5 ms.
    for (initial, too_early) in [(per_second(100), ms(12)), (per_minute, ms(999))] {
        Sim::run(0, |rt| async move {
            let limiter = Adaptive::new(&rt).initial(initial).unwrap();
            let cut = limiter.adjust_rate("database", 0.95).unwrap();
            assert!(cut.to_hertz() < initial.to_hertz());
            assert_eq!(limiter.adjust_rate("mail", 0.95).unwrap(), cut, "each has its own cuts");

            rt.sleep(too_early).await;
            limiter.adjust_rate("database", 0.78).unwrap();
            assert_eq!(limiter.adjust_rate("database", 0.95).unwrap(), cut);
            let halved = limiter.resource("database").rate().to_hertz();
            assert!(halved < 0.51 * cut.to_hertz(), "the load should still halve the rate");

            rt.sleep(ms(1)).await;
            let second = limiter.adjust_rate("database", 0.95).unwrap();
            assert!(second.to_hertz() < cut.to_hertz(), "an ignored cut should delay no other");

            rt.sleep(ms(3_600_000)).await;
            assert_eq!(limiter.rate("database"), second, "time alone should change nothing");
        });
    }
}

#[test]
fn other_rules_apply_every_cut() {
    Sim::run(0, |rt| async move {
        for (rule, expected) in [(RateRule::Steps, 64.0), (RateRule::aimd(per_second(1)), 25.0)] {
            let limiter = Adaptive::new(&rt).initial(per_second(100)).unwrap().rule(rule).unwrap();
            hertz(&limiter, "database", 0.95);
            assert_eq!(hertz(&limiter, "database", 0.95), expected, "{rule:?}");
        }
    });
}

#[test]
fn long_ids_have_their_own_rates() {
    Sim::run(0, |rt| async move {
        let limiter = adaptive(&rt).max_resources(10).unwrap();
        let id = |number: u32| format!("{}{number}", "x".repeat(1_000));
        hertz(&limiter, &id(0), 0.95);
        limiter.try_acquire(&id(1)).unwrap();
        assert!(limiter.try_acquire(&id(1)).is_err());
        assert_eq!([0, 1].map(|number| limiter.rate(&id(number))), [80, 100].map(per_second));

        assert!(limiter.remove(&id(0)) && !limiter.remove(&id(0)));
        for number in 2..100 {
            limiter.try_acquire(&id(number)).unwrap();
            assert!(limiter.stats().resources <= 10);
        }
    });
}

#[test]
fn the_rule_of_python_keeps_a_rate_that_was_cut_at_a_moderate_load() {
    Sim::run(0, |rt| async move {
        let limiter = adaptive(&rt).rule(RateRule::Steps).unwrap();
        assert_eq!([0.95, 0.6].map(|load| hertz(&limiter, "database", load)), [80.0; 2]);
    });
}

#[test]
fn the_guides_rule() {
    Sim::run(0, |rt| async move {
        let limiter = adaptive(&rt).rule(RateRule::Steps).unwrap();
        assert_eq!(limiter.rate("database"), per_second(100));
        // At 0.5 and 0.9 the rate stays.
        let steps = [(0.5, 100.0), (0.9, 100.0), (0.91, 80.0), (0.49, 96.0), (2.0, 76.8)];
        for (load, rate) in steps {
            assert_eq!(hertz(&limiter, "database", load), rate);
            let part = if load > 0.8 { 0.5 } else { 1.0 };
            assert_eq!(limiter.stats().part, part);
            let granted = limiter.resource("database").rate().to_hertz();
            assert!((granted - rate * part).abs() < 1e-3, "rate {granted} at load {load}");
        }
        // It stays within the range.
        for _ in 0..20 {
            hertz(&limiter, "database", 1.0);
        }
        assert_eq!(limiter.rate("database"), per_second(50));
        for _ in 0..20 {
            hertz(&limiter, "database", 0.0);
        }
        assert_eq!(limiter.rate("database"), per_second(200));
        assert_eq!(limiter.rate("mail"), per_second(100), "each resource should have its own rate");
        assert_eq!(AdaptiveRateLimiter::<String>::new(&rt).rate("x"), per_second(1));

        // A bound that is not a whole number of nanoseconds is reached exactly, too.
        let limiter = limiter.between(per_second(50), per_second(300)).unwrap();
        for _ in 0..20 {
            hertz(&limiter, "database", 0.0);
        }
        assert_eq!(limiter.rate("database"), per_second(300));
    });
}

#[test]
fn a_load_halves_only_its_own_resources_rate() {
    Sim::run(0, |rt| async move {
        let limiter = adaptive(&rt);
        let rates = || ["database", "mail"].map(|id| limiter.resource(id).rate());
        limiter.try_acquire("mail").unwrap();
        hertz(&limiter, "database", 0.85);
        assert_eq!(rates(), [50, 100].map(per_second));
        assert_eq!(limiter.resource("new").rate(), per_second(100));

        hertz(&limiter, "mail", 0.6);
        assert_eq!(rates(), [50, 100].map(per_second), "another resource should not undo it");
        assert_eq!(limiter.stats().part, 0.5);

        hertz(&limiter, "database", 0.6);
        assert_eq!(rates(), [100, 100].map(per_second));
        assert_eq!(limiter.stats().part, 1.0);
    });
}

#[test]
fn with_one_budget_a_load_applies_to_current_and_future_resources() {
    Sim::run(0, |rt| async move {
        let limiter = adaptive(&rt).one_budget();
        limiter.try_acquire("mail").unwrap();
        hertz(&limiter, "database", 0.85);
        for id in ["database", "mail", "new"] {
            assert_eq!(limiter.resource(id).rate(), per_second(50), "{id}");
        }
        // A waiter is served sooner once the load is gone.
        let waits = rt.spawn({
            let limiter = limiter.clone();
            async move { limiter.acquire("mail").await }
        });
        rt.sleep(ms(10)).await;
        hertz(&limiter, "database", 0.6);
        assert_matches!(waits.await, Ok(Ok(())));
        assert_eq!(rt.now(), at(15));
    });
}

/// Holding a resource's limiter makes it follow each load immediately, so that is the model.
#[test]
fn with_one_budget_an_idle_resource_behaves_like_one_that_is_held() {
    const IDS: [&str; 4] = ["a", "b", "c", "d"];

    for seed in first_seeds(100) {
        Sim::run(seed, |rt| async move {
            let mut rng = Rng::new(seed);
            let [lazy, model] = [(); 2].map(|()| adaptive(&rt).burst(3).unwrap().one_budget());
            let mut held = Vec::new();

            for step in 0..300 {
                let id = IDS[rng.below(4) as usize];
                let load = [0.2, 0.6, 0.85, 0.95][rng.below(4) as usize];
                let operation = rng.below(20);
                let burst = 1 + rng.below(3) as u32;

                let [found, expected] = [&lazy, &model].map(|limiter| match operation {
                    0..8 => format!("{:?}", limiter.adjust_rate(id, load)),
                    8..11 => format!("{:?}", limiter.try_acquire(id)),
                    11..15 => format!("{:?}", limiter.resource(id).try_acquire()),
                    15..18 => format!("{:?}", (limiter.resource(id).stats(), limiter.stats())),
                    18 => format!("{:?}", (limiter.remove(id), limiter.resource(id).stats())),
                    _ => {
                        let initial = per_second(100);
                        let settings =
                            AdaptiveRateSettings { initial, burst, ..Default::default() };
                        format!("{:?}", (limiter.apply(&settings), limiter.resource(id).stats()))
                    }
                });
                assert_eq!(found, expected, "seed {seed}, step {step}, operation {operation}");

                held.push(model.resource(id));
                rt.sleep(ms(rng.below(8))).await;
            }
        });
    }
}

#[test]
fn aimd() {
    Sim::run(0, |rt| async move {
        let limiter = adaptive(&rt).rule(RateRule::aimd(per_second(5))).unwrap();
        let rates = [0.1, 0.8, 0.81, 0.5].map(|load| hertz(&limiter, "database", load));
        assert_eq!(rates, [105.0, 110.0, 55.0, 60.0]);
        assert_eq!(limiter.stats().part, 1.0);
    });
}

/// A resource at 100/s takes 10 ms for a call, one at 200/s takes 5 ms.
#[test]
fn with_one_budget_the_resources_share_the_time() {
    Sim::run(0, |rt| async move {
        let limiter = adaptive(&rt).one_budget().burst(1).unwrap();
        for _ in 0..20 {
            hertz(&limiter, "quick", 0.0);
        }
        let begun = Arc::new(Mutex::new(Vec::new()));
        let callers: Vec<_> = ["quick", "slow", "slow", "quick", "quick"]
            .into_iter()
            .map(|id| {
                let (clock, limiter, begun) = (rt.clone(), limiter.clone(), Arc::clone(&begun));
                async move {
                    limiter.acquire(id).await.unwrap();
                    begun.lock().unwrap().push((id, (clock.now() - at(0)).as_millis()));
                }
            })
            .collect();
        join_all(callers).await;
        // First in, first out, whatever the resource.
        let expected = [("quick", 0), ("slow", 5), ("slow", 15), ("quick", 25), ("quick", 30)];
        assert_eq!(*begun.lock().unwrap(), expected);

        let refused = limiter.try_acquire("slow").unwrap_err();
        assert_eq!(refused.retry_after(), Some(ms(5)));
        let late = Deadline::after(&rt, ms(4)).run(&rt, limiter.acquire("slow")).await;
        assert!(late.expect("the call should return immediately").is_err());
        assert_eq!(rt.now(), at(30));
        // A waiter that times out doesn't delay the others.
        assert!(timeout(&rt, ms(2), limiter.acquire("slow")).await.is_err());
        limiter.acquire("slow").await.unwrap();
        assert_eq!((rt.now(), limiter.stats().waiting), (at(35), 0));
    });
}

/// The callers arrive together, and the rate changes after 5 ms. A single resource behaves the same
/// with and without a shared budget.
#[test]
fn a_new_rate_applies_to_waiters_of_a_shared_budget() {
    let cases = [(1, 50, [0, 15_000, 35_000, 55_000]), (2, 200, [0, 0, 7_500, 12_500])];
    for ((burst, rate, expected), is_shared) in
        cases.into_iter().flat_map(|case| [(case, true), (case, false)])
    {
        Sim::run(0, |rt| async move {
            let limiter = adaptive(&rt).burst(burst).unwrap();
            let limiter = if is_shared { limiter.one_budget() } else { limiter };
            let callers = (0..4).map(|_| async {
                limiter.acquire("database").await.unwrap();
                (rt.now() - at(0)).as_micros()
            });
            let change = async {
                rt.sleep(ms(5)).await;
                let (min, initial) = (per_second(rate), per_second(rate));
                let settings = AdaptiveRateSettings { min, max: initial, ..Default::default() };
                let settings = AdaptiveRateSettings { initial, burst, ..settings };
                limiter.apply(&settings).unwrap();
            };
            let (begun, ()) = join(join_all(callers), change).await;
            assert_eq!(begun, expected, "wrong start times (shared: {is_shared})");
        });
    }
}

#[test]
fn a_higher_rate_shortens_only_that_resources_slot_in_a_shared_budget() {
    for (raised, expected) in [("database", 1_090..1_100), ("mail", 59_999..60_001)] {
        Sim::run(0, |rt| async move {
            let limiter = Adaptive::new(&rt).initial(Rate::per_minute(1).unwrap()).unwrap();
            let limiter = limiter.rule(RateRule::aimd(per_second(10))).unwrap().one_budget();
            limiter.try_acquire("database").unwrap();

            let raise = async {
                rt.sleep(ms(1_000)).await;
                limiter.adjust_rate(raised, 0.0).unwrap();
            };
            join(limiter.acquire("mail"), raise).await.0.unwrap();
            let waited = (rt.now() - at(0)).as_millis();
            assert!(expected.contains(&waited), "waited {waited} ms after raising {raised}");
        });
    }
}

#[test]
fn callers_of_one_budget_can_be_dropped_at_any_await() {
    survives(|rt| async move {
        let limiter = adaptive(&rt).one_budget();
        let callers: Vec<_> = (0..4_u32)
            .map(|number| {
                let (name, limiter) = (if number < 2 { WORKER } else { "other" }, limiter.clone());
                rt.spawn_named(name, async move { limiter.acquire("database").await })
            })
            .collect();
        rt.sleep(ms(5)).await;
        hertz(&limiter, "database", 0.0);
        for caller in callers {
            done_or_dropped(caller.await);
        }
        assert_eq!(limiter.stats().waiting, 0);
        rt.sleep(ms(10)).await;
        limiter.try_acquire("mail").unwrap();
    });
}

#[test]
fn new_settings_clamp_the_rates_even_for_waiters() {
    Sim::run(0, |rt| async move {
        let limiter = adaptive(&rt);
        limiter.try_acquire("database").unwrap();
        let waits = rt.spawn({
            let limiter = limiter.clone();
            async move { limiter.acquire("database").await }
        });
        rt.sleep(ms(5)).await;
        let settings = AdaptiveRateSettings { min: per_second(500), ..Default::default() };
        let initial = AdaptiveRateSettings { initial: per_second(500), ..settings };
        limiter.apply(&initial).unwrap();
        // Half of the token is missing, which takes 1 ms at the new rate.
        assert_matches!(waits.await, Ok(Ok(())));
        assert_eq!((rt.now(), limiter.rate("database")), (at(6), per_second(500)));
    });
}

#[test]
fn invalid_settings_are_rejected() {
    Sim::run(0, |rt| async move {
        let limiter = || adaptive(&rt);
        for load in [f64::NAN, -0.1, f64::INFINITY] {
            let refused = limiter().adjust_rate("x", load).unwrap_err();
            assert_eq!((refused.field(), refused.value()), ("load", load.to_string().as_str()));
        }
        let field =
            |refused: Result<Adaptive, mtaio::ConfigError>| refused.map(drop).unwrap_err().field();
        assert_eq!(field(limiter().initial(per_second(10))), "initial");
        assert_eq!(field(limiter().between(per_second(2), per_second(1))), "min");
        assert_eq!(field(limiter().between(per_second(1), per_second(2))), "initial");
        assert_eq!(field(limiter().burst(0)), "burst");
        assert_eq!(field(limiter().max_resources(0)), "max_resources");
        let increase = per_second(1);
        for (threshold, factor, name) in [
            (f64::NAN, 0.5, "threshold"),
            (0.0, 0.5, "threshold"),
            (0.8, f64::NAN, "factor"),
            (0.8, 1.0, "factor"),
        ] {
            let rule = RateRule::Aimd { threshold, increase, factor };
            assert_eq!(field(limiter().rule(rule)), name);
        }
        let slow = Rate::new(1, std::time::Duration::from_secs(1 << 31)).unwrap();
        let wide = limiter().between(slow, per_second(200)).unwrap();
        // At half of that rate, two tokens take more than 100 years.
        assert_eq!(field(wide.burst(1).and_then(|wide| wide.burst(2))), "burst");
    });
}

#[test]
fn resources_do_not_pile_up() {
    Sim::run(0, |rt| async move {
        let limiter = adaptive(&rt).max_resources(10).unwrap();
        for number in 0..1_000 {
            limiter.try_acquire("stays").ok();
            limiter.try_acquire(&format!("{number}")).unwrap();
            assert!(limiter.stats().resources <= 10);
        }
        hertz(&limiter, "stays", 0.0);
        assert!(limiter.try_acquire("999").is_err(), "a recent resource should be remembered");
        assert!(limiter.try_acquire("1").is_ok(), "an old resource should be evicted");
        assert!(limiter.remove("stays") && !limiter.remove("stays"));
        assert_eq!(limiter.rate("stays"), per_second(100));
    });
}

/// All values are equal. Cloning one uses the limiter, and so does dropping one.
struct Sly {
    is_known: Arc<AtomicBool>,
    limiter: AdaptiveRateLimiter<Self>,
}

impl Clone for Sly {
    fn clone(&self) -> Self {
        if !self.is_known.swap(true, Ordering::SeqCst) {
            self.limiter.resource(self);
        }
        Self { is_known: Arc::clone(&self.is_known), limiter: self.limiter.clone() }
    }
}

impl PartialEq for Sly {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for Sly {}

impl Hash for Sly {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

impl Drop for Sly {
    fn drop(&mut self) {
        self.limiter.rate(self);
    }
}

#[test]
fn a_key_that_is_not_needed_is_dropped_without_the_lock() {
    watched("a_key_that_is_not_needed", || {
        Sim::run(0, |rt| async move {
            let limiter = AdaptiveRateLimiter::<Sly>::new(&rt);
            let key = Sly { is_known: Arc::default(), limiter: limiter.clone() };
            limiter.try_acquire(&key).unwrap();
            assert_eq!(limiter.stats().resources, 1);
            assert!(limiter.remove(&key));
        });
    });
}

#[test]
fn no_one_is_left_waiting() {
    survives(|rt| async move {
        let limiter = adaptive(&rt);
        let workers: Vec<_> = (0..4_u64)
            .map(|number| {
                let (rt, limiter) = (rt.clone(), limiter.clone());
                rt.clone().spawn_named(WORKER, async move {
                    let id = if number % 2 == 0 { "even" } else { "odd" };
                    for load in [0.95, 0.1, 0.85] {
                        limiter.acquire(id).await.unwrap();
                        limiter.adjust_rate(id, load).unwrap();
                        rt.sleep(ms(number)).await;
                    }
                })
            })
            .collect();
        for worker in workers {
            done_or_dropped(worker.await);
        }
        let parts = ["even", "odd"].map(|id| {
            let part = limiter.resource(id).rate().to_hertz() / limiter.rate(id).to_hertz();
            (part * 1e5).round() / 1e5
        });
        assert!(parts.iter().all(|part| [0.5, 1.0].contains(part)), "{parts:?}");
        assert_eq!(limiter.stats().part, parts[0].min(parts[1]));
        assert_eq!(limiter.stats().waiting, 0);
    });
}

async fn works_everywhere<R: Runtime>(rt: R) {
    let limiter =
        AdaptiveRateLimiter::<u32>::new(&rt).initial(per_second(2_000)).expect("valid rate");
    for load in [0.95, 0.2, 0.85, 0.5] {
        for id in 0..3 {
            limiter.acquire(&id).await.expect("should be admitted");
            limiter.adjust_rate(&id, load).expect("valid load");
        }
    }
    assert_eq!(limiter.stats().resources, 3);
}

async fn a_higher_rate_wakes_the_waiters_of_a_shared_budget<R: Runtime>(rt: R) {
    let hourly = Rate::new(1, ms(3_600_000)).expect("valid rate");
    let limiter = adaptive(&rt).between(hourly, per_second(200)).expect("valid range");
    let limiter = limiter.initial(hourly).expect("valid settings");
    let limiter = limiter.rule(RateRule::aimd(per_second(1_000))).expect("valid rule").one_budget();
    limiter.try_acquire("database").expect("the tokens should be unspent");

    let waiters = [(); 3].map(|()| {
        let limiter = limiter.clone();
        rt.spawn(async move { limiter.acquire("database").await })
    });
    while limiter.stats().waiting < waiters.len() {
        rt.sleep(ms(1)).await;
    }
    limiter.adjust_rate("database", 0.0).expect("valid load");

    let results =
        timeout(&rt, ms(60_000), join_all(waiters)).await.expect("the new rate should apply");
    assert!(results.iter().all(|result| matches!(result, Ok(Ok(())))), "{results:?}");
}

on_every_runtime!(seeds = 10; works_everywhere, a_higher_rate_wakes_the_waiters_of_a_shared_budget);

//! A call that starts after `invalidate_tag` never gets the invalidated value from another caller.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use futures_util::FutureExt;
use futures_util::future::join3;
use mtaio::{RuntimeExt, TtlCache};
use mtaio_sim::Sim;
use mtaio_test::ms;

const OLD: u32 = 1;
const NEW: u32 = 2;

type Step = Box<dyn FnOnce()>;

thread_local! {
    static ON_KEY_CLONE: RefCell<VecDeque<Step>> = RefCell::default();
    static ON_VALUE_CLONE: RefCell<VecDeque<Step>> = RefCell::default();
}

/// Cloning a key or a value runs the next step, which stands in for another thread.
#[derive(PartialEq, Eq, Hash)]
struct Key;

struct Value(u32);

impl Clone for Key {
    fn clone(&self) -> Self {
        if let Some(step) = ON_KEY_CLONE.with_borrow_mut(VecDeque::pop_front) {
            step();
        }
        Self
    }
}

impl Clone for Value {
    fn clone(&self) -> Self {
        if let Some(step) = ON_VALUE_CLONE.with_borrow_mut(VecDeque::pop_front) {
            step();
        }
        Self(self.0)
    }
}

async fn read(cache: Rc<TtlCache<Key, Value>>, is_batch: bool) -> u32 {
    let value = if is_batch {
        let load = async |_| Ok::<_, ()>([(Key, Value(NEW))]);
        cache.get_or_load_many([&Key], load).await.ok().and_then(|mut values| values.remove(0))
    } else {
        cache.get_or_load(&Key, async || Ok::<_, ()>(Value(NEW))).await.ok()
    };
    value.expect("the load should succeed").0
}

#[test]
fn a_value_that_another_caller_found_in_the_cache_is_not_shared() {
    for (is_first_batch, is_second_batch) in [(false, false), (false, true), (true, true)] {
        Sim::run(0, |rt| async move {
            let cache = TtlCache::builder(10).tags_of(|_, _| ["all"]).build(&rt).unwrap();
            let cache = Rc::new(cache);
            let second = read(Rc::clone(&cache), is_second_batch).boxed_local().shared();

            // The value appears between the first caller's miss and its turn to load.
            let writer = Rc::clone(&cache);
            let insert = move || writer.insert(Key, Value(OLD));
            ON_KEY_CLONE.with_borrow_mut(|steps| steps.push_back(Box::new(insert)));

            // The first caller copies it under the lock, and again for the waiters.
            let invalidator = Rc::clone(&cache);
            let waiter = second.clone();
            let invalidate = move || {
                invalidator.invalidate_tag("all");
                assert_eq!(waiter.now_or_never(), None, "the second caller should wait");
            };
            ON_VALUE_CLONE.set([Box::new(|| ()) as Step, Box::new(invalidate)].into());

            assert_eq!(read(cache, is_first_batch).now_or_never(), Some(OLD));
            assert_eq!(second.now_or_never(), Some(NEW));
        });
    }
}

#[test]
fn an_invalidation_is_remembered_after_the_key_was_removed() {
    Sim::run(0, |rt| async move {
        let cache = TtlCache::<u32, u32>::builder(10).tags_of(|_, _| ["all"]).build(&rt).unwrap();
        let first = cache.get_or_load(&0, async || {
            rt.sleep(ms(30)).await;
            Ok::<_, ()>(OLD)
        });
        let second = async {
            rt.sleep(ms(10)).await;
            cache.invalidate_tag("all");
            cache.get_or_load(&0, async || Ok::<_, ()>(NEW)).await
        };
        let others = async {
            rt.sleep(ms(20)).await;
            cache.invalidate(&0);
            cache.invalidate_tag("another");
        };

        let (first, second, ()) = join3(first, second, others).await;
        assert_eq!((first.ok(), second.ok()), (Some(OLD), Some(NEW)));
    });
}

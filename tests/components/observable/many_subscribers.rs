//! Many subscribers: the cost of subscribing and unsubscribing, and the memory that is left.

use std::pin::pin;
use std::sync::Arc;

use allocation_counter::measure;
use mtaio::observable::{Observable, ObservableMap, Watch};
use mtaio_runtime::Coop;
use mtaio_test::{Wakes, block_on, grows_with_the_work, poll_with};

/// Waits in its own task.
fn wait(watch: &mut Watch<usize>, wakes: &Arc<Wakes>) {
    Coop::begin_task();
    assert!(poll_with(pin!(watch.changed()), wakes).is_pending());
}

#[test]
fn subscribing_costs_the_same_however_many_watchers_there_are() {
    let value = Observable::new(0);
    grows_with_the_work("watches", |count| {
        drop((0..count).map(|_| value.watch()).collect::<Vec<_>>());
    });
    grows_with_the_work("changes", |count| {
        drop((0..count).map(|_| value.changes(1).unwrap()).collect::<Vec<_>>());
    });
    grows_with_the_work("values that follow", |count| {
        drop((0..count).map(|_| value.map(|value| value + 1)).collect::<Vec<_>>());
    });
    let map = ObservableMap::new();
    grows_with_the_work("entries", |count| {
        (0..count).for_each(|key| drop(map.insert(key, key)));
        (0..count).for_each(|key| drop(map.remove(&key)));
    });
}

#[test]
fn the_cost_of_a_change_depends_only_on_waiting_watchers() {
    let (value, wakes) = (Observable::new(0), Wakes::new());
    grows_with_the_work("watches that don't wait", |count| {
        let mut watches: Vec<_> = (0..count).map(|_| value.watch()).collect();
        for (number, watch) in watches.iter_mut().enumerate() {
            watch.latest();
            wait(watch, &wakes);
            value.set(number);
        }
    });
}

#[test]
fn dropped_watchers_take_no_memory() {
    const MANY: usize = 20_000;
    let (value, wakes) = (Observable::new(0), Wakes::new());
    let left = measure(|| {
        let mut watches: Vec<_> = (0..MANY).map(|_| value.watch()).collect();
        watches.iter_mut().for_each(|watch| wait(watch, &wakes));
        let last = watches.pop();
        drop(watches);
        value.set(1);
        assert_eq!((wakes.count(), value.stats().watches), (1, 1));
        drop(last);
    });
    assert!(left.bytes_current < 16_384, "watches: {} bytes", left.bytes_current);

    let mut changes = value.changes(MANY).unwrap();
    let left = measure(|| {
        (0..MANY).for_each(|number| value.set(number));
        for _ in 0..MANY {
            assert!(block_on(changes.next()).is_some());
        }
    });
    assert!(left.bytes_current < 16_384, "changes: {} bytes", left.bytes_current);

    let left = measure(|| drop((0..MANY).map(|_| value.map(|n| n + 1)).collect::<Vec<_>>()));
    assert!(left.bytes_current < 16_384, "derived values: {} bytes", left.bytes_current);
}

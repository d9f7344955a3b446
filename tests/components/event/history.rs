//! The events that `keep_last` retains, and the work that it takes to keep and read them.

use std::collections::{BTreeMap, BTreeSet};

use allocation_counter::measure;
use mtaio::event::{EventEmitter, Pattern};
use mtaio_sim::{Explore, Sim};
use mtaio_test::{block_on, first_seeds, scaled};

use crate::event::journal::Number;
use crate::queue::below;

/// One to three of `words`, with dots between them.
fn levels(rt: &Sim, words: &[&str]) -> String {
    let levels: Vec<_> = (0..=below(rt, 3)).map(|_| words[below(rt, words.len())]).collect();
    levels.join(".")
}

fn pattern(rt: &Sim) -> String {
    let levels = levels(rt, &["a", "ab", "b", "*"]);
    match below(rt, 12) {
        0 => "#".to_owned(),
        1..4 => format!("{levels}.#"),
        _ => levels,
    }
}

/// The number of patterns grows from none to dozens, so both ways to find them are covered.
#[test]
fn recent_events_match_a_model() {
    Sim::explore(Explore::new().seeds(first_seeds(scaled(50))), |rt| async move {
        let emitter = EventEmitter::new();
        let mut model = BTreeMap::<String, (usize, Vec<(u32, String)>)>::new();
        let matches = |pattern: &str, name: &str| Pattern::new(pattern).unwrap().matches(name);

        for number in 0..150_u32 {
            let kept = pattern(&rt);
            let limit = below(&rt, 4);
            emitter.keep_last(&kept, limit).unwrap();
            model.entry(kept).or_default().0 = limit;

            // Wildcards and empty levels have no special meaning in a name.
            let name = levels(&rt, &["a", "a", "ab", "ab", "b", "b", "*", "#", ""]);
            emitter.emit_named(name.clone(), number).await;
            for (kept, (limit, events)) in &mut model {
                events.extend(matches(kept, &name).then(|| (number, name.clone())));
                events.drain(..events.len().saturating_sub(*limit));
            }

            let all: BTreeSet<_> = model.values().flat_map(|(_, events)| events).collect();
            let expected = |is_selected: &dyn Fn(&str) -> bool| -> Vec<u32> {
                all.iter().filter(|event| is_selected(&event.1)).map(|event| event.0).collect()
            };

            let asked = pattern(&rt);
            let view = emitter.matching(&asked).unwrap();
            let recent = view.map_value(|event| *event.get::<u32>().unwrap()).recent();
            let recent: Vec<_> = recent.iter().map(|number| **number).collect();
            assert_eq!(recent, expected(&|name| matches(&asked, name)), "{asked}");

            let recent = emitter.named::<u32>(name.clone()).recent();
            let recent: Vec<_> = recent.iter().map(|number| **number).collect();
            assert_eq!(recent, expected(&|other| other == name), "{name}");
            assert!(emitter.named::<u8>(name).recent().is_empty(), "the type should count too");
        }
    });
}

/// Cloning an event allocates its name, so allocations count the events that are cloned.
#[test]
fn reading_one_room_clones_no_events_of_other_rooms() {
    let allocations = |rooms: u32| {
        let emitter = EventEmitter::new();
        emitter.keep_last("number", 1).unwrap();
        block_on(emitter.emit(Number(1)));
        for room in 0..rooms {
            emitter.keep_last(&format!("room.{room}.#"), 2).unwrap();
            for message in 0..3_u32 {
                block_on(emitter.emit_named(format!("room.{room}.message"), message));
            }
        }

        let by_name = emitter.named::<u32>("room.7.message");
        let filtered = by_name.filter(|message| *message == 2);
        let by_pattern = emitter.matching("room.7.#").unwrap();
        let replay = || block_on(emitter.on_replayed(async |_: &Number| {})).1;
        [
            measure(|| assert_eq!(by_name.recent().len(), 2)),
            measure(|| assert_eq!(filtered.recent().len(), 1)),
            measure(|| assert_eq!(by_pattern.recent().len(), 2)),
            measure(|| assert_eq!(replay().ran, 1)),
        ]
        .map(|measured| measured.count_total)
    };
    assert_eq!(allocations(1_000), allocations(100));
}

#[test]
fn a_history_that_is_turned_off_takes_no_memory() {
    let emitter = EventEmitter::new();
    block_on(emitter.emit(Number(0)));
    let left = measure(|| {
        for limit in [5, 0] {
            for room in 0..100 {
                emitter.keep_last(&format!("room.{room}"), limit).unwrap();
                block_on(emitter.emit_named(format!("room.{room}"), room));
            }
        }
    });
    assert_eq!(left.bytes_current, 0);
}

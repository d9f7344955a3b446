//! The trace for Chrome and Perfetto, parsed with `serde_json`.

use std::collections::HashMap;
use std::future::pending;
use std::time::Duration;

use mtaio::monitor::{Profiler, SpanRecord};
use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::{Explore, Schedule, Sim};
use mtaio_test::{FAULTS, Wakes, grows_with_the_work, ms, poll_with};
use serde_json::Value;

use crate::profiler::by_hand;

/// A random time below a number of milliseconds.
fn some_of(rt: &Sim, millis: u64) -> Duration {
    Duration::from_nanos(rt.entropy() % (millis * 1_000_000))
}

/// Nested tasks that work for random times.
async fn busy(rt: Sim) -> Profiler {
    let profiler = Profiler::new(&rt);
    let tasks: Vec<_> = (0..10)
        .map(|_| {
            let (inside, rt) = (profiler.clone(), rt.clone());
            profiler.spawn_named(&rt.clone(), "request", async move {
                rt.sleep(some_of(&rt, 5)).await;
                let queries = (0..2).map(|_| {
                    let (rt, inside) = (rt.clone(), inside.clone());
                    inside.clone().span("query").trace(async move {
                        rt.sleep(some_of(&rt, 5)).await;
                        let row = inside.span("row").trace(rt.sleep(some_of(&rt, 3)));
                        row.await;
                    })
                });
                let queries: Vec<_> = queries.map(|query| rt.spawn(query)).collect();
                inside.span("render").trace(rt.sleep(ms(1))).await;
                // It outlives its parent.
                let late = rt.spawn(inside.span("late").trace(rt.sleep(ms(20))));
                for query in queries {
                    query.await.unwrap();
                }
                [late]
            })
        })
        .collect();
    for task in tasks {
        let [late] = task.await.unwrap();
        late.await.unwrap();
    }
    profiler
}

fn events(trace: &str) -> Vec<Value> {
    let trace: Value = serde_json::from_str(trace).unwrap();
    trace["traceEvents"].as_array().unwrap().clone()
}

/// Microseconds with three decimals, as nanoseconds.
fn nanos(value: &Value) -> u64 {
    (value.as_f64().unwrap() * 1_000.0).round() as u64
}

fn phase<'a>(events: &'a [Value], phase: &'a str) -> impl Iterator<Item = &'a Value> {
    events.iter().filter(move |event| event["ph"] == phase)
}

/// Checks that a viewer shows the recorded parents: each child lies below its parent or has an arrow.
fn check(events: &[Value], spans: &[SpanRecord]) {
    let known: HashMap<u64, &SpanRecord> =
        spans.iter().map(|span| (span.id.number(), span)).collect();
    let arrows: HashMap<u64, [&Value; 2]> = phase(events, "s")
        .map(|from| {
            let id = from["id"].as_u64().unwrap();
            let to = phase(events, "f").find(|to| to["id"] == from["id"]).unwrap();
            (id, [from, to])
        })
        .collect();
    let mut lanes: HashMap<u64, Vec<(u64, u64, u64)>> = HashMap::new();
    let mut seen = 0;
    for event in phase(events, "X") {
        let id = event["args"]["id"].as_u64().unwrap();
        let span = known[&id];
        seen += 1;
        assert_eq!(event["name"], span.name.to_string());
        assert_eq!(event["args"]["polls"], span.polls);
        assert_eq!(event["args"]["parent"].as_u64(), span.parent.map(|parent| parent.number()));
        let (begun, took) = (nanos(&event["ts"]), nanos(&event["dur"]));
        assert_eq!(begun, span.begun.as_nanos());
        assert_eq!(u128::from(took), span.took().as_nanos());
        assert_eq!(u128::from(nanos(&event["args"]["idle_us"])), span.idle().as_nanos());

        // Events are sorted by their beginning. Those that are still open on the track must contain this
        // one.
        let open = lanes.entry(event["tid"].as_u64().unwrap()).or_default();
        let parent = span.parent.map(|parent| parent.number());
        open.retain(|&(other, _, end)| end > begun || Some(other) == parent);
        assert!(open.iter().all(|&(_, from, end)| from <= begun && begun + took <= end), "{event}");
        let above = open.last().map(|(above, ..)| *above);
        match arrows.get(&id) {
            Some([from, to]) => {
                assert_eq!(above, None, "the span should have its own track");
                let parent = known[&parent.unwrap()];
                let left = nanos(&from["ts"]);
                assert!(parent.begun.as_nanos() <= left && left <= parent.ended.as_nanos());
                assert_eq!((nanos(&to["ts"]), &to["tid"]), (begun, &event["tid"]));
                assert_ne!(from["tid"], event["tid"]);
            }
            None => assert_eq!(above, parent, "{event}"),
        }
        open.push((id, begun, begun + took));
    }
    assert_eq!(seen, spans.len(), "no span should be lost");
    let names = phase(events, "M").filter(|event| event["name"] == "thread_name").count();
    assert_eq!(names, lanes.len());
}

#[test]
fn a_trace_shows_the_recorded_parents() {
    for seed in 0..50 {
        let explore = Explore::new().faults(FAULTS);
        let (events, spans) = explore
            .run_seed(seed, |rt| async move {
                let profiler = busy(rt).await;
                (events(&profiler.chrome_trace()), profiler.spans())
            })
            .unwrap();
        check(&events, &spans);
        assert_eq!(spans.len(), 10 * (1 + 2 + 2 + 1 + 1));
    }
}

#[test]
fn a_seed_always_gives_the_same_trace() {
    let trace = |seed, schedule| {
        let explore = Explore::new().schedule(schedule).faults(FAULTS);
        let run = explore.run_seed(seed, |rt| async move {
            let profiler = busy(rt).await;
            (profiler.chrome_trace(), profiler.summary().to_string())
        });
        run.unwrap()
    };
    for schedule in [Schedule::Random, Schedule::Pct(3), Schedule::Lifo] {
        for seed in 0..20 {
            assert_eq!(trace(seed, schedule), trace(seed, schedule), "seed {seed}");
        }
    }
    assert_ne!(
        trace(0, Schedule::Random),
        trace(1, Schedule::Random),
        "different seeds should give different traces"
    );
}

#[test]
fn names_may_be_any_text() {
    let names =
        ["quote \" and \\", "line\nline\r\ttab", "nul \0 bell \u{7}", "é 日本 🦀 \u{2028}", ""];
    Sim::run(0, |rt| async move {
        let profiler = Profiler::new(&rt);
        for name in names {
            profiler.span(name).run(|| ());
        }
        let events = events(&profiler.chrome_trace());
        let told: Vec<_> =
            phase(&events, "X").map(|event| event["name"].as_str().unwrap()).collect();
        assert_eq!(told, names);
        check(&events, &profiler.spans());

        let mut written = Vec::new();
        profiler.write_chrome_trace(&mut written).unwrap();
        assert_eq!(written, profiler.chrome_trace().into_bytes());
    });
}

#[test]
fn an_empty_trace_is_valid() {
    Sim::run(0, |rt| async move {
        assert_eq!(events(&Profiler::new(&rt).chrome_trace()).len(), 1);
        assert_eq!(events(&Profiler::off().chrome_trace()).len(), 1);
    });
}

#[test]
fn running_spans_are_shown_and_dropped_ones_counted() {
    Sim::run(0, |rt| async move {
        let profiler = Profiler::new(&rt).keep_last(1).unwrap();
        profiler.span("gone").run(|| ());
        profiler.span("kept").run(|| ());
        let task = profiler.spawn_named(&rt, "stuck", pending::<()>());
        rt.sleep(ms(5)).await;
        let trace = profiler.chrome_trace();
        let events = events(&trace);
        let shown: Vec<_> = phase(&events, "X")
            .map(|event| (event["name"].as_str().unwrap(), nanos(&event["dur"])))
            .collect();
        assert_eq!(shown, [("kept", 0), ("stuck", 5_000_000)]);
        let running = phase(&events, "X").last().unwrap();
        assert_eq!(running["args"]["outcome"], "running");
        let whole: Value = serde_json::from_str(&trace).unwrap();
        assert_eq!(whole["otherData"]["dropped"], "1");
        task.abort();
        assert!(task.await.is_err());
    });
}

/// Each span has a unique name, as when names contain a request id.
#[test]
fn a_summary_costs_each_running_span_the_same() {
    by_hand(async |rt| {
        let wakes = Wakes::new();
        grows_with_the_work("running spans in a summary", |count| {
            let profiler = Profiler::new(&rt).keep_last(1).unwrap();
            let mut running: Vec<_> = (0..count)
                .map(|number| Box::pin(profiler.span(number.to_string()).trace(pending::<()>())))
                .collect();
            for span in &mut running {
                assert!(poll_with(span.as_mut(), &wakes).is_pending());
            }
            assert_eq!(profiler.summary().names.len(), count.min(1_001));
        });
    });
}

//! A job with a field that its worker doesn't know.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Debug;
use std::time::Duration;

use mtaio::time::Backoff;
use mtaio_jobs::store::{JobStore, NewJob};
use mtaio_jobs::{Job, JobQueue, JobQueueBuilder, JobState, MemoryStore};
use mtaio_runtime::RuntimeExt;
use mtaio_sim::Sim;
use mtaio_test::log::{Recorder, set_subscriber};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

const MINUTE: Duration = Duration::from_mins(1);

trait Payload: Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> Payload for T {}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Old {
    order: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct New<V> {
    order: u64,
    cents: V,
}

const OLD: Old = Old { order: 7 };

const fn new<V>(cents: V) -> New<V> {
    New { order: 7, cents }
}

fn builder<T: 'static>() -> JobQueueBuilder<T> {
    JobQueue::builder("refunds").max_attempts(3).backoff(Backoff::constant(MINUTE))
}

/// Runs the jobs that are due, and returns what the handler has received.
async fn run<T: Payload>(queue: &JobQueue<T>) -> Option<T> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let handler = move |job: Job<T>| {
        let sent = sender.send(job.into_inner()).map_err(|_| "the test has ended");
        std::future::ready(sent)
    };
    queue.run(1, handler).until_idle().await.into_result().unwrap();
    receiver.try_recv().ok()
}

/// Pushes a job as a `P`, and returns what a worker for `W` runs.
fn deliver<P: Payload, W: Payload>(job: &P) -> Option<W> {
    deliver_to(job, builder())
}

fn deliver_to<P: Payload, W: Payload>(job: &P, worker: JobQueueBuilder<W>) -> Option<W> {
    Sim::run(0, async |rt| {
        let store = MemoryStore::new();
        let pusher = builder().build(&rt, store.clone()).unwrap();
        pusher.push(job).id("a").await.unwrap();

        let received = run(&worker.build(&rt, store).unwrap()).await;
        assert_eq!(pusher.status("a").await.unwrap().last_error, None, "the job should decode");
        received
    })
}

#[test]
fn a_job_waits_unless_its_unknown_field_is_null() {
    for cents in [json!(500), json!(0), json!(false), json!(""), json!([]), json!({})] {
        assert_eq!(deliver::<_, Old>(&new(Some(cents.clone()))), None, "{cents}");
    }
    assert_eq!(deliver(&new(None::<u64>)), Some(OLD));
}

#[test]
fn nested_fields_are_checked() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Action<T> {
        Newtype(T),
        Tuple(u8, T),
        Struct { refunds: Vec<Option<T>>, by_number: BTreeMap<u8, T> },
    }
    let shapes: [fn(Option<u64>) -> Action<_>; 4] = [
        |cents| Action::Newtype(new(cents)),
        |cents| Action::Tuple(1, new(cents)),
        |cents| Action::Struct {
            refunds: vec![None, Some(new(None)), Some(new(cents))],
            by_number: BTreeMap::new(),
        },
        |cents| Action::Struct { refunds: Vec::new(), by_number: [(3, new(cents))].into() },
    ];

    for shape in shapes {
        assert_eq!(deliver::<_, Action<Old>>(&shape(Some(0))), None);
        assert!(deliver::<_, Action<Old>>(&shape(None)).is_some(), "{:?}", shape(None));
    }
}

/// A search that tries each reading of the path doesn't end.
#[test]
fn a_field_deep_in_a_recursive_type_is_checked() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Filter<T> {
        Not { inner: Box<Self> },
        Leaf(T),
    }
    let nested = |cents: Option<u64>| {
        (0..50).fold(Filter::Leaf(new(cents)), |inner, _| Filter::Not { inner: Box::new(inner) })
    };

    assert_eq!(deliver::<_, Filter<Old>>(&nested(Some(0))), None);
    assert!(deliver::<_, Filter<Old>>(&nested(None)).is_some());
}

#[test]
fn a_job_waits_for_an_hour_from_its_first_refusal_and_can_be_retried_once_it_is_dead() {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let store = MemoryStore::new();
        let old = builder::<BTreeMap<String, Old>>().build(&rt, store.clone()).unwrap();
        let pusher = builder().build(&rt, store).unwrap();
        let job = BTreeMap::from([("secret key".to_owned(), new("secret value".to_owned()))]);
        pusher.push(&job).id("a").delay(120 * MINUTE).await.unwrap();
        let run_for = async |minutes| {
            for _ in 0..minutes {
                rt.sleep(MINUTE).await;
                assert_eq!(run(&old).await, None);
            }
            old.status("a").await.unwrap()
        };

        let status = run_for(120 + 59).await;
        assert_eq!((status.state, status.attempts), (JobState::Delayed, 0));
        let warnings = log.fields().concat();
        assert_eq!(log.events().len(), 1, "{warnings}");
        assert!(warnings.contains("`cents`") && warnings.contains("`ignore_unknown_fields`"));

        let status = run_for(15).await;
        assert_eq!((status.state, status.attempts), (JobState::Dead, 3));
        assert!(status.last_error.unwrap().contains("`cents`"));
        assert!(!log.fields().concat().contains("secret"));

        assert!(old.retry("a").await.unwrap());
        assert_eq!(run(&pusher).await, Some(job));
    });
}

#[test]
fn a_job_from_an_earlier_release_or_from_sql_runs() {
    for stored in [r#"{"order":7,"cents":500}"#, r#"{"cents": 500, "order": 7}"#] {
        Sim::run(0, async |rt| {
            let store = MemoryStore::new();
            let old = builder().build(&rt, store.clone()).unwrap();
            let (info, _) = old.push(&OLD).into_new_job().unwrap();
            store.push(info, NewJob::new("a", stored)).await.unwrap();
            assert_eq!(run(&old).await, Some(OLD));
        });
    }
}

#[test]
fn a_job_that_was_pushed_as_a_value_runs() {
    #[derive(Serialize, Deserialize)]
    struct Wrapper(Value);

    let value = json!({ "order": 7, "cents": 500 });
    assert_eq!(deliver(&value), Some(OLD));
    assert_eq!(deliver::<Map<_, _>, _>(value.as_object().unwrap()), Some(OLD));
    assert_eq!(deliver(&Wrapper(value)), Some(OLD));
}

#[test]
fn only_a_job_with_fields_is_marked_and_plain_json_decoders_skip_the_mark() {
    fn stored<T: Payload>(job: &T) -> Vec<u8> {
        Sim::run(0, async |rt| {
            let queue = builder().build(&rt, MemoryStore::new()).unwrap();
            queue.push(job).into_new_job().unwrap().1.payload
        })
    }

    assert_eq!(stored(&OLD), b"{\"order\":7}\n");
    assert_eq!(serde_json::from_slice::<Old>(&stored(&OLD)).unwrap(), OLD);
    assert_eq!(stored(&"{}".to_owned()), br#""{}""#);
    assert_eq!(stored(&[1, 2]), b"[1,2]");
}

#[test]
fn a_field_with_an_alias_or_with_skip_serializing_is_known() {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        order: u64,
        #[serde(alias = "cents")]
        amount: u64,
    }
    #[derive(Serialize, Deserialize)]
    struct Retired {
        order: u64,
        #[serde(default, skip_serializing)]
        cents: u64,
    }

    assert_eq!(deliver::<_, Renamed>(&new(500)).unwrap().amount, 500);
    assert_eq!(deliver::<_, Retired>(&new(500)).unwrap().cents, 500);

    // The old release doesn't know the new name.
    assert_eq!(deliver::<_, New<Option<u64>>>(&Renamed { order: 7, amount: 500 }), None);
}

#[test]
fn an_unchanged_program_runs_its_jobs_whatever_their_shape() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flattened {
        #[serde(flatten)]
        refund: Old,
        #[serde(flatten)]
        rest: BTreeMap<String, u8>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Refund(Old),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Refund { order: u64 },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    struct TaggedStruct {
        order: u64,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Computed {
        #[serde(skip_deserializing)]
        total: u64,
    }
    #[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    enum Key {
        Card,
    }
    fn runs<T: Payload + Debug + PartialEq>(make: fn() -> T) {
        assert_eq!(deliver(&make()), Some(make()));
    }

    runs(|| Flattened { refund: OLD, rest: [("other".to_owned(), 1)].into() });
    runs(|| Untagged::Refund(OLD));
    runs(|| Tagged::Refund { order: 7 });
    runs(|| new((Untagged::Refund(OLD), Tagged::Refund { order: 7 })));
    runs(|| TaggedStruct { order: 7 });
    runs(|| Computed { total: 0 });
    runs(|| new((BTreeMap::from([(Key::Card, OLD)]), BTreeMap::from([(-1, true)]))));
    runs(|| new((0..50).collect::<HashSet<u8>>()));
    runs(|| new((0.1 + 0.2, f32::MIN_POSITIVE, u128::MAX)));
}

#[test]
fn a_removed_field_needs_ignore_unknown_fields() {
    assert_eq!(deliver::<_, Old>(&new(500)), None);
    assert_eq!(deliver_to(&new(500), builder().ignore_unknown_fields()), Some(OLD));
}

//! Payloads that are rejected early, custom codecs, and ids as idempotency keys.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mtaio::cache::{Codec, CodecError};
use mtaio::pipeline::Source;
use mtaio::{Runtime, RuntimeExt};
use mtaio_jobs::{JobExt, JobQueue, MemoryStore, PushError};
use mtaio_sim::Sim;
use serde::{Deserialize, Serialize, Serializer};

/// Serializes as 300 strings of 1 MiB, and counts them.
#[derive(Default, Deserialize)]
struct Huge(AtomicUsize);

impl Serialize for Huge {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let chunk = "x".repeat(1 << 20);
        serializer.collect_seq((0..300).map(|_| {
            self.0.fetch_add(1, Ordering::Relaxed);
            &chunk
        }))
    }
}

#[test]
fn a_huge_value_is_rejected_before_it_is_encoded_whole() {
    Sim::run(0, |rt| async move {
        let queue = JobQueue::builder("jobs").build(&rt, MemoryStore::new()).unwrap();
        let huge = Huge::default();
        let error = queue.push(&huge).await.unwrap_err();
        assert_matches!(error, PushError::TooLarge { limit: 262_144, .. });
        assert!(error.to_string().starts_with("the job has at least 2097"), "{error}");
        assert_eq!(huge.0.into_inner(), 2);
    });
}

#[derive(Serialize, Deserialize)]
struct Nested(Vec<Self>);

#[test]
fn json_that_is_too_deep_to_decode_is_rejected() {
    Sim::run(0, |rt| async move {
        let queue = JobQueue::builder("jobs").build(&rt, MemoryStore::new()).unwrap();
        let nested = |depth| (1..depth).fold(Nested(Vec::new()), |inner, _| Nested(vec![inner]));
        let error = queue.push(&nested(128)).await.unwrap_err().to_string();
        assert_eq!(
            error,
            "can't encode the job: JSON is nested 128 levels deep, expected 127 or fewer"
        );
        queue.push(&nested(127)).await.unwrap();
        assert_eq!(queue.take().await.unwrap().unwrap().0.attempt(), 1);
    });
}

/// It doesn't implement the traits of `serde`.
struct Raw(Vec<u8>);

struct RawCodec;

impl Codec<Raw> for RawCodec {
    fn encode(&self, value: &Raw, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
        bytes.extend(&value.0);
        Ok(())
    }

    fn decode(&self, bytes: &[u8]) -> Result<Raw, CodecError> {
        Ok(Raw(bytes.to_vec()))
    }
}

#[test]
fn a_custom_codec_needs_no_serde() {
    Sim::run(0, |rt| async move {
        let builder = JobQueue::<Raw>::builder("jobs").codec(RawCodec).max_size(2);
        let queue = builder.build(&rt, MemoryStore::new()).unwrap();
        let error = queue.push(&Raw(vec![1, 2, 3])).await.unwrap_err();
        assert_matches!(error, PushError::TooLarge { size: 3, limit: 2 });
        queue.push(&Raw(vec![1, 2])).await.unwrap();
        assert_eq!(queue.take().await.unwrap().unwrap().0.into_inner().0, [1, 2]);
    });
}

#[test]
fn every_id_has_a_valid_idempotency_key_of_its_own() {
    Sim::run(0, |rt| async move {
        let queue = JobQueue::builder("jobs").build(&rt, MemoryStore::new()).unwrap();
        let short =
            ["event 42", "event%2042", "a-1", "nightly 2025-06-30T01:00:00Z", "\"a,b;\\", "\0\n"];
        let mut ids = short.map(str::to_owned).to_vec();
        ids.push("é".repeat(100));
        ids.extend(["", "\0", "\0\0", "a", "b", "🦀"].map(|end| " ".repeat(196) + end));
        let mut keys = BTreeMap::new();
        for id in &ids {
            queue.push(&0).id(id).await.unwrap();
            let (job, receipt) = queue.take().await.unwrap().unwrap();
            queue.settle(&receipt, &mtaio::pipeline::Outcome::Finish).await.unwrap();
            let key = job.idempotency_key_with_kind_since(rt.wall_clock() + Duration::from_mins(1));
            let is_valid = |c: char| c.is_ascii_graphic() && !"\",;".contains(c);
            assert!(key.len() <= 255 && key.chars().all(is_valid), "{key:?}");
            assert_eq!(keys.insert(key, id.as_str()), None, "{id:?} shares its key");
        }
        assert_eq!((keys["event%2042"], keys["a-1"]), ("event 42", "a-1"));

        // Receivers have stored these keys in base 85, so they must never change.
        assert_eq!(keys[&format!("%%{}", "UT>qd".repeat(50))], "é".repeat(100));
        assert_eq!(keys[&format!("%%{}", "PiZ@.".repeat(49) + "0#")], " ".repeat(196) + "a");
    });
}

#[test]
fn keys_with_a_kind_differ_between_queues_and_spare_older_jobs() {
    Sim::run(0, |rt| async move {
        let (store, second) = (MemoryStore::new(), Duration::from_secs(1));
        let switch = rt.wall_clock() + second;
        let mut keys = Vec::new();
        for name in ["charge", "refund"] {
            let queue = JobQueue::builder(name).build(&rt, store.clone()).unwrap();
            queue.push(&0).id("order-17").await.unwrap();
            rt.sleep(2 * second).await;
            let (job, _receipt) = queue.take().await.unwrap().unwrap();
            keys.extend([
                job.idempotency_key_with_kind(),
                job.idempotency_key_with_kind_since(switch),
            ]);
        }
        let charge = "f48ff1bf-f15b-59d0-88b0-bdc1aca997f6";
        let refund = "c490997f-c3a6-5ede-bc7a-f77b3cdbb1ee";
        assert_eq!(keys, [charge, "order-17", refund, refund]);
    });
}

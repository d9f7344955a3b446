//! A program that pushes a job for each request, and runs the jobs.
//!
//! All releases share one type of queue, so that it is compiled once. A [`Format`] converts the
//! job's value to and from the type that a release stores.

use std::rc::Rc;
use std::sync::Arc;

use anyhow::Result;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use mtaio::cache::{Codec, CodecError, Json};
use mtaio::time::Backoff;
use mtaio_jobs::{FailedJob, Job, JobQueue, JobQueueBuilder};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::fleet::{Fleet, Process, Release, SECOND, Sweep, service};
use super::journal::Outcome;

/// The one field in which releases differ, such as a refund's amount or a version.
pub(crate) type Value = Option<u64>;

pub(crate) type Queue = JobQueue<Value>;
pub(crate) type Builder = JobQueueBuilder<Value, Format>;
pub(crate) type Attempt = BoxFuture<'static, Result<()>>;
pub(crate) type Handler = fn(Job<Value>, Process) -> Attempt;
pub(crate) type Reply<'a> = LocalBoxFuture<'a, Result<()>>;

/// The effect of a job that dies because its instance can't decode it.
pub(crate) const UNDECODABLE: &str = "dead: can't decode the job";

#[derive(Clone)]
pub(crate) struct App {
    pub(crate) kind: &'static str,
    pub(crate) format: Format,
    /// A kind that this release runs, but doesn't push.
    pub(crate) other_kind: Option<(&'static str, Format)>,
    pub(crate) settings: fn(Builder) -> Builder,
    pub(crate) pushes: Value,
    pub(crate) endpoint: fn(Request<'_>) -> Reply<'_>,
    pub(crate) handler: Handler,
    pub(crate) on_cancel: Option<Handler>,
}

#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) number: u64,
    /// The value that the release [pushes](App::pushes).
    pub(crate) value: Value,
    pub(crate) queue: &'a Queue,
    pub(crate) process: &'a Process,
}

impl App {
    /// Refunds whole orders, a few seconds after their requests.
    pub(crate) fn new() -> Self {
        Self {
            kind: "orders",
            format: Format::without_field(),
            other_kind: None,
            settings: |queue| queue,
            pushes: None,
            endpoint: request_refund,
            handler: refund,
            on_cancel: None,
        }
    }

    pub(crate) fn pushing(&self, value: u64) -> Self {
        Self { pushes: Some(value), ..self.clone() }
    }

    pub(crate) fn storing(&self, format: Format) -> Self {
        Self { format, ..self.clone() }
    }

    pub(crate) fn with(&self, settings: fn(Builder) -> Builder) -> Self {
        Self { settings, ..self.clone() }
    }

    pub(crate) fn release(&self) -> Release {
        let app = self.clone();
        Rc::new(move |process| {
            if let Some((kind, format)) = &app.other_kind {
                app.start_workers(process, kind, format)?;
            }
            let queue = app.start_workers(process, app.kind, &app.format)?;

            let Self { endpoint, pushes: value, .. } = app;
            let process = process.clone();
            Ok(service(async move |number| {
                endpoint(Request { number, value, queue: &queue, process: &process }).await
            }))
        })
    }

    /// Starts a kind's workers, with short delays and few attempts.
    pub(crate) fn start_workers(
        &self,
        process: &Process,
        kind: &str,
        format: &Format,
    ) -> Result<Queue> {
        let bind = |handler: Handler| {
            let process = process.clone();
            move |job: Job<Value>| handler(job, process.clone())
        };
        let witness = process.clone();
        let on_dead = move |job: FailedJob<Value>| -> Attempt {
            let process = witness.clone();
            Box::pin(async move {
                process.perform(number_in(&job.id), &format!("dead: {}", job.error)).await;
                Ok(())
            })
        };

        let mut builder = JobQueue::builder(kind).codec(format.clone()).on_dead(on_dead);
        if let Some(undo) = self.on_cancel {
            builder = builder.on_cancel(bind(undo));
        }
        let builder = builder.lease(2 * SECOND).max_attempts(5).backoff(Backoff::constant(SECOND));
        let queue = (self.settings)(builder).build(&process.host, Arc::clone(&process.store))?;

        let workers = queue.clone();
        let handler = bind(self.handler);
        let stop = process.stop.clone();
        process.spawn(Box::pin(async move {
            workers.run(4, handler).until(&stop).await.into_result()?;
            Ok(())
        }));
        Ok(queue)
    }
}

impl Sweep<'_> {
    pub(crate) fn deploy_apps(&self, apps: &[&App]) -> Outcome {
        self.deploy(&Vec::from_iter(apps.iter().map(|app| app.release())))
    }
}

impl Fleet {
    /// Returns the queue of [`App::new`], for an operator.
    pub(crate) fn queue(&self) -> Result<Queue> {
        let builder = JobQueue::builder(App::new().kind).codec(Format::without_field());
        Ok(builder.build(&self.net.host("operator"), self.store())?)
    }
}

fn request_refund(Request { number, value, queue, process }: Request<'_>) -> Reply<'_> {
    Box::pin(async move {
        process.expect(number, &refund_of(value));
        queue.push(&value).id(number).delay(5 * SECOND).await?;
        Ok(())
    })
}

pub(crate) fn refund(job: Job<Value>, process: Process) -> Attempt {
    Box::pin(async move {
        process.perform(number_in(job.id()), &refund_of(*job)).await;
        Ok(())
    })
}

pub(crate) fn refund_of(cents: Value) -> String {
    cents.map_or_else(|| "refund in full".to_owned(), |cents| format!("refund {cents} cents"))
}

/// Returns the request's number, which ends its job's id.
pub(crate) fn number_in(id: &str) -> u64 {
    id.trim_start_matches(|letter: char| !letter.is_ascii_digit()).parse().unwrap_or(u64::MAX)
}

/// How a release stores a [`Value`]: its job type, and its codec.
#[derive(Clone)]
pub(crate) struct Format {
    encode: Arc<Encode>,
    decode: Arc<Decode>,
    /// `None` for a format whose fields the workers can't check, as with a codec of your own.
    shape: Option<Shape>,
}

#[derive(Clone, Copy)]
enum Shape {
    WithoutField,
    WithField,
}

type Encode = dyn Fn(Value, &mut Vec<u8>) -> Result<(), CodecError> + Send + Sync;
type Decode = dyn Fn(&[u8]) -> Result<Value, CodecError> + Send + Sync;

#[derive(Serialize, Deserialize)]
struct WithoutField {}

#[derive(Serialize, Deserialize)]
pub(crate) struct WithField {
    #[serde(default)]
    pub(crate) cents: Value,
}

impl Format {
    pub(crate) fn new<T: 'static>(
        codec: impl Codec<T> + Copy,
        write: fn(Value) -> T,
        read: fn(T) -> Value,
    ) -> Self {
        Self {
            encode: Arc::new(move |value, bytes| codec.encode(&write(value), bytes)),
            decode: Arc::new(move |bytes| codec.decode(bytes).map(read)),
            shape: None,
        }
    }

    pub(crate) fn json<T: Serialize + DeserializeOwned + 'static>(
        write: fn(Value) -> T,
        read: fn(T) -> Value,
    ) -> Self {
        Self::new(Json, write, read)
    }

    pub(crate) fn without_field() -> Self {
        Self { shape: Some(Shape::WithoutField), ..Self::json(|_| WithoutField {}, |_| None) }
    }

    pub(crate) fn with_field() -> Self {
        let format = Self::json(|cents| WithField { cents }, |job| job.cents);
        Self { shape: Some(Shape::WithField), ..format }
    }
}

impl Codec<Value> for Format {
    fn encode(&self, value: &Value, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
        (self.encode)(*value, bytes)
    }

    fn decode(&self, bytes: &[u8]) -> Result<Value, CodecError> {
        (self.decode)(bytes)
    }

    fn decode_json<'de, D: Deserializer<'de>>(&self, json: D) -> Option<Result<Value, D::Error>> {
        Some(match self.shape? {
            Shape::WithoutField => WithoutField::deserialize(json).map(|_| None),
            Shape::WithField => WithField::deserialize(json).map(|job| job.cents),
        })
    }
}

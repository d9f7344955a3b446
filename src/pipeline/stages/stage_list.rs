use std::collections::VecDeque;
use std::fmt;

use futures_util::future::BoxFuture;
use mtaio_runtime::Panic;

use super::stage::Stage;
use crate::contain::{Contained, contain, discard};
use crate::log;

/// A list of stages that is assembled at run time, and used as a single [`Stage`]. All of them take and
/// return a `T`.
///
/// If several of them fail to close, the list returns only the first error. The `tracing` feature
/// logs the names of the others.
///
/// # Examples
///
/// ```
/// use mtaio::pipeline::{StageList, pipeline};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let settings = ["trim", "upper"];
///
/// let mut list = StageList::<String, String>::new();
/// for name in settings {
///     match name {
///         "trim" => list.push(async |s: String| Ok::<_, String>(s.trim().to_owned())),
///         "upper" => list.push(async |s: String| Ok::<_, String>(s.to_uppercase())),
///         other => panic!("no stage `{other}`"),
///     }
/// }
/// let words = pipeline::<String>().then(list).build()?;
/// let words = words.open(&rt).await.unwrap();
/// assert_eq!(words.process(" word ".to_owned()).await.unwrap(), "WORD");
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
pub struct StageList<T, E> {
    stages: Vec<Box<dyn Erased<T, E>>>,
}

/// A [`Stage`] as a trait object.
trait Erased<T, E>: Send + Sync {
    fn process(&self, item: T) -> BoxFuture<'_, Result<T, E>>;
    fn setup(&self) -> BoxFuture<'_, Result<(), E>>;
    fn close(&self) -> BoxFuture<'_, Result<(), E>>;
    fn name(&self) -> &str;
}

impl<T, E, S> Erased<T, E> for S
where
    T: Send + 'static,
    S: Stage<T, Out = T, Err: Into<E>>,
{
    fn process(&self, item: T) -> BoxFuture<'_, Result<T, E>> {
        Box::pin(async move { Stage::process(self, item).await.map_err(Into::into) })
    }

    fn setup(&self) -> BoxFuture<'_, Result<(), E>> {
        Box::pin(async move { Stage::setup(self).await.map_err(Into::into) })
    }

    fn close(&self) -> BoxFuture<'_, Result<(), E>> {
        Box::pin(async move { Stage::close(self).await.map_err(Into::into) })
    }

    fn name(&self) -> &str {
        Stage::name(self)
    }
}

impl<T: Send + 'static, E> StageList<T, E> {
    /// Creates an empty list, which returns its items unchanged.
    pub const fn new() -> Self {
        Self { stages: Vec::new() }
    }

    /// Adds a stage to the end.
    pub fn push<S>(&mut self, stage: S)
    where
        S: Stage<T, Out = T, Err: Into<E>> + 'static,
    {
        self.stages.push(Box::new(stage));
    }

    /// Returns the number of stages.
    pub fn len(&self) -> usize {
        self.stages.len()
    }

    /// Returns whether the list has no stages.
    pub fn is_empty(&self) -> bool {
        self.stages.is_empty()
    }
}

impl<T: Send + 'static, E: Send> Stage<T> for StageList<T, E> {
    type Out = T;
    type Err = E;

    async fn process(&self, item: T) -> Result<T, E> {
        let mut item = item;
        for stage in &self.stages {
            item = stage.process(item).await?;
        }
        Ok(item)
    }

    async fn setup(&self) -> Result<(), E> {
        for (set_up, stage) in self.stages.iter().enumerate() {
            let result = Contained::new(async { stage.setup().await }).await;
            if !matches!(result, Ok(Ok(()))) {
                // The setup error matters more than any errors from closing.
                drop(close_all(&self.stages[..set_up]).await);
            }
            result.unwrap_or_else(|panic| panic.resume())?;
        }
        Ok(())
    }

    async fn close(&self) -> Result<(), E> {
        let first = close_all(&self.stages).await.failed.pop_front();
        let Some((_, first)) = first else { return Ok(()) };
        Err(first.unwrap_or_else(|panic| panic.resume()))
    }
}

/// The stages that failed to close. Those that remain are logged on drop.
struct Failures<'a, T, E> {
    stages: &'a [Box<dyn Erased<T, E>>],
    /// The index of each stage, and its error or panic.
    failed: VecDeque<(usize, Result<E, Panic>)>,
}

impl<T, E> Drop for Failures<'_, T, E> {
    fn drop(&mut self) {
        for (index, failure) in self.failed.drain(..) {
            let text = failure.as_ref().err().map(|panic| format!("it panicked: {panic}"));
            discard(failure);
            // `name` is user code, and a panic in a destructor could abort the process.
            let name = contain(|| self.stages[index].name()).map_err(discard);
            log::stage_not_closed(name.unwrap_or_default(), text.as_deref());
        }
    }
}

/// Closes all stages in reverse order.
async fn close_all<T, E>(stages: &[Box<dyn Erased<T, E>>]) -> Failures<'_, T, E> {
    let mut failures = Failures { stages, failed: VecDeque::new() };
    for (index, stage) in stages.iter().enumerate().rev() {
        let closed = Contained::new(async { stage.close().await }).await;
        let failure = closed.map(Result::err).transpose();
        failures.failed.extend(failure.map(|failure| (index, failure)));
    }
    failures
}

impl<T: Send + 'static, E> Default for StageList<T, E> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T, E> fmt::Debug for StageList<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StageList").field("len", &self.stages.len()).finish()
    }
}

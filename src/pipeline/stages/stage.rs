use std::any::type_name;

use super::blocking::Blocking;
use crate::callback::Callback;

/// A step of a [`Pipeline`](crate::pipeline::Pipeline) that turns one item into another.
///
/// Async functions and closures that return a `Result` are stages. Implement the trait for a type that needs setup or a
/// name in reports. To emit any number of outputs per item, implement [`Transform`](crate::pipeline::Transform) instead.
///
/// Methods take `&self` because runs share the stage, and may process several items concurrently.
///
/// # Closures
///
/// A closure's captures are cloned for each call, so put large ones in an `Arc`. Keep state that
/// changes [in a mutex](crate::callback::Callback#keeping-state).
///
/// # Examples
///
/// ```
/// use mtaio::pipeline::{Stage, pipeline};
///
/// struct Limit(u32);
///
/// impl Stage<u32> for Limit {
///     type Out = u32;
///     type Err = String;
///
///     async fn process(&self, n: u32) -> Result<u32, String> {
///         if n <= self.0 { Ok(n) } else { Err(format!("{n} is more than {}", self.0)) }
///     }
/// }
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let checked = pipeline::<String>()
///     .then(Limit(10))
///     .then(async |n: u32| Ok::<_, String>(n * 2))
///     .build()?;
/// let open = checked.open(&rt).await.unwrap();
/// assert_eq!(open.process(4).await.unwrap(), 8);
/// assert_eq!(open.process(40).await.unwrap_err().to_string(), "`Limit`: 40 is more than 10");
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a stage for items of type `{In}`",
    label = "not a stage for `{In}`",
    note = "a stage takes the output of the stage before it: implement `Stage<{In}>`",
    note = "or write `async |item: {In}| ..` that returns a `Result`, with captures that are `Clone`, `Send` and `Sync`"
)]
pub trait Stage<In>: Send + Sync {
    /// The type of the output items.
    type Out: Send;
    /// The error type.
    type Err: Send;

    /// Processes an item.
    fn process(&self, item: In) -> impl Future<Output = Result<Self::Out, Self::Err>> + Send;

    /// Prepares the stage. Called once before the first item, when the pipeline is opened or run.
    fn setup(&self) -> impl Future<Output = Result<(), Self::Err>> + Send {
        async { Ok(()) }
    }

    /// Releases resources. Called once after the last item if the setup has succeeded, even after errors.
    fn close(&self) -> impl Future<Output = Result<(), Self::Err>> + Send {
        async { Ok(()) }
    }

    /// Returns the name used in errors and reports. Default: the name of the type or function.
    fn name(&self) -> &str {
        short_name::<Self>()
    }
}

impl<In, Out, Err, F> Stage<In> for F
where
    F: Callback<In, Output = Result<Out, Err>, Future: Send> + Send + Sync,
    In: Send,
    Out: Send,
    Err: Send,
{
    type Out = Out;
    type Err = Err;

    #[inline]
    fn process(&self, item: In) -> impl Future<Output = Result<Out, Err>> + Send {
        self.clone().call(item)
    }
}

/// The name of a type without its path. Closures are named by the function that contains them,
/// and a [`Blocking`] by the function that it calls.
pub(crate) fn short_name<T: ?Sized>() -> &'static str {
    shorten(type_name::<T>())
}

fn shorten(full: &str) -> &str {
    let blocking = type_name::<Blocking<()>>().trim_end_matches("()>");
    let full = full.strip_prefix(blocking).and_then(|f| f.strip_suffix('>')).unwrap_or(full);

    let plain = full.split('<').next().unwrap_or(full);
    let plain = plain.trim_end_matches("::{{closure}}");
    plain.rsplit("::").next().unwrap_or(plain)
}

//! The reasons for which a run ends.

/// Why a run ended.
///
/// A cancellation or time limit that comes after the end of the source is reported only if the
/// drain then times out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RunEnd {
    /// The source ended.
    Finished,
    /// The token was cancelled.
    Cancelled,
    /// The time limit or the ambient deadline was reached.
    TimeUp,
    /// A stage failed, or the setup did.
    Failed,
}

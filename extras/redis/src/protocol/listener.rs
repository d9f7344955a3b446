//! The listener of a pub/sub channel, and its events.

/// Receives the events of a channel. It must not block.
pub trait Listener: Send + Sync {
    /// Handles an event.
    fn on_event(&self, event: Event<'_>);
}

/// An event on a channel.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// Messages are delivered from now on.
    Subscribed,
    /// A message.
    Message(&'a [u8]),
    /// Messages are no longer delivered.
    Lost,
}

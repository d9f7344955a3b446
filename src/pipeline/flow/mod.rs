//! Shared by all stages: the state of a run, the items' tickets, and the streams between stages.

mod abort;
pub(super) mod context;
pub(super) mod counts;
pub(super) mod dispose;
pub(super) mod follow;
pub(super) mod holding;
pub(super) mod link;
pub(super) mod run_end;
pub(super) mod stream;
pub(super) mod ticket;
pub(super) mod timing;
mod watch;

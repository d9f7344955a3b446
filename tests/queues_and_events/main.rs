//! Queues, event emitters and observables.

mod event;
mod observable;
mod queue;

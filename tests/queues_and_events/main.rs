//! Queues, event emitters and observables.

mod call_order;
mod event;
mod observable;
mod queue;

//! Queues, batching, event emitters and observables.

mod batch;
mod call_order;
mod event;
mod observable;
mod queue;

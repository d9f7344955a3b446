//! Compiles the guide's recipe for NATS, which needs async-nats.

#[cfg(doctest)]
#[doc = concat!("```rust,no_run\n", include_str!("../recipes/broker_nats.rs"), "```")]
struct BrokerNats;

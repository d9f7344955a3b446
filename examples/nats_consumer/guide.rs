//! Compiles the program on the guide's Brokers page, which needs async-nats.

#[cfg(doctest)]
#[doc = include_str!("../../docs/components/brokers.md")]
struct Brokers;

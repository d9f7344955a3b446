//! Durable jobs and leases.

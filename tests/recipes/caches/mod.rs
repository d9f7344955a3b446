//! Local and shared caches.

mod access_token;
mod background_refresh;
mod cached_errors;
mod capacity;
mod coalescing;
mod replicas;
mod shared;
mod slow_loads;

//! Caches.

mod cache;

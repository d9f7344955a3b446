//! Local and shared caches.

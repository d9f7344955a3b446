//! `spin`, with a lock that blocks. Under shuttle, a spin loop would never end.

pub mod mutex {
    use shim_std::sync::Mutex;
    pub use shim_std::sync::MutexGuard as SpinMutexGuard;

    pub struct SpinMutex<T>(Mutex<T>);

    impl<T> SpinMutex<T> {
        pub const fn new(value: T) -> Self {
            Self(Mutex::new(value))
        }

        /// Blocks until it succeeds, so that mtaio never enters its spin loop.
        pub fn try_lock(&self) -> Option<SpinMutexGuard<'_, T>> {
            self.0.lock().ok()
        }

        /// Only the spin loop calls this.
        pub fn is_locked(&self) -> bool {
            false
        }
    }
}

/// The CPU time used by all threads of this process, or the elapsed time on systems that don't
/// report CPU time.
pub(crate) fn cpu_nanos() -> f64 {
    cfg_select! {
        unix => {
            let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
            time.tv_sec as f64 * 1e9 + time.tv_nsec as f64
        }
        _ => {
            use std::sync::OnceLock;
            use std::time::Instant;
            static START: OnceLock<Instant> = OnceLock::new();
            START.get_or_init(Instant::now).elapsed().as_nanos() as f64
        }
    }
}

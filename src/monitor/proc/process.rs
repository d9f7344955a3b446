//! The process metrics that Prometheus' client libraries export.

use std::fs;
use std::sync::atomic::Ordering;

use super::{Proc, parse};
use crate::monitor::collecting::collection::Collection;
use crate::monitor::collecting::collector::Collector;
use crate::monitor::collecting::stats::Stats;
use crate::monitor::collecting::system::Process;

/// Linux's error number for "too many open files".
const EMFILE: i32 = 24;

/// The metrics that can be missing while a file is unreadable.
const METRICS: [&str; 8] = [
    "process_cpu_seconds_total",
    "process_max_fds",
    "process_open_fds",
    "process_resident_memory_bytes",
    "process_start_time_seconds",
    "process_threads",
    "process_virtual_memory_bytes",
    "process_virtual_memory_max_bytes",
];

/// Reports the standard `process_*` metrics, omitting those that can't be read.
impl Collector for Proc {
    fn collect(&self, metrics: &mut Collection) {
        if !self.is_supported() {
            return;
        }
        let read = |file| self.text("process", file);
        let files = ["self/stat", "self/status", "self/limits"].map(read);
        if let Some(cause) = files.iter().find_map(|file| file.as_ref().err()) {
            metrics.notes.unreadable.extend(METRICS.map(|name| (name, cause.clone())));
        }
        let [stat, status, limits] = files.map(Result::unwrap_or_default);

        let process = parse::process_status(&status).zip(parse::process_busy(&stat));
        process.map(|(status, busy)| Process { busy, ..status }).tell(metrics);

        let boot = self.boot_time.get().or_else(|| {
            parse::boot_time(&read("stat").ok()?).map(|boot| self.boot_time.get_or_init(|| boot))
        });
        if let Some((boot, start)) = boot.zip(parse::process_start(&stat)) {
            let help = "Start of this process, since the Unix epoch.";
            metrics.gauge("process_start_time_seconds", help, &[], boot + start.as_secs_f64());
        }

        let max_fds = self.max_fds(&limits);
        let memory = parse::kibibytes(&status, "VmSize:");
        let max_memory = parse::soft_limit(&limits, "Max address space");
        for (name, help, value) in [
            ("process_open_fds", "Open file descriptors.", self.open_fds(max_fds)),
            ("process_max_fds", "Limit on open file descriptors.", max_fds),
            ("process_virtual_memory_bytes", "Virtual memory of this process.", memory),
            ("process_virtual_memory_max_bytes", "Limit on virtual memory.", max_memory),
        ] {
            if let Some(value) = value {
                metrics.gauge(name, help, &[], value as f64);
            }
        }
    }
}

// A process that has run out of descriptors can't open any file in `/proc`. These two metrics must
// survive that, or an alert on them would resolve at the worst moment.
impl Proc {
    fn max_fds(&self, limits: &str) -> Option<u64> {
        if let Some(max) = parse::soft_limit(limits, "Max open files") {
            self.last_max_fds.store(max, Ordering::Relaxed);
        }
        Some(self.last_max_fds.load(Ordering::Relaxed)).filter(|max| *max > 0)
    }

    fn open_fds(&self, max: Option<u64>) -> Option<u64> {
        let folder = self.root.join("self/fd");
        // Since Linux 6.2, the folder's size is the count, which saves listing every socket. A
        // custom root may be on another file system.
        let size = fs::metadata(&folder).ok()?.len();
        if size > 0 && !self.is_host {
            return Some(size);
        }

        match fs::read_dir(folder) {
            Ok(entries) => Some(entries.count() as u64),
            Err(error) => max.filter(|_| error.raw_os_error() == Some(EMFILE)),
        }
    }
}

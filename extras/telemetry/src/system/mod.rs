//! Reads the state of the machine with the `sysinfo` crate.

mod traffic;

use std::collections::BTreeSet;
use std::fs::File;
use std::time::{Duration, Instant};

use mtaio::monitor::{Cpu, Io, Load, Memory, Process, System, SystemSource, Unsupported};
use sysinfo::{DiskRefreshKind, Disks, Networks, ProcessRefreshKind, ProcessesToUpdate};

use self::traffic::Traffic;

/// A [`SystemSource`] for macOS and Windows, backed by [`sysinfo`](https://docs.rs/sysinfo). Pass it
/// to [`MonitorBuilder::system`](mtaio::monitor::MonitorBuilder::system).
///
/// It is tested only on Linux, against [`Proc`](mtaio::monitor::Proc). Prefer `Proc` there:
/// this source ignores container limits.
///
/// It also differs from `Proc` in these ways:
///
/// - The machine's CPU time is estimated from its utilization, and counts from the first reading.
/// - Threads aren't counted, and Windows has no load average.
/// - Only mounted disks are counted.
/// - Traffic through a tunnel or a bridge is counted on each interface that it passes.
///
/// # Examples
///
/// ```
/// use mtaio::monitor::{Monitor, SystemSource};
/// use mtaio::{ConfigError, Runtime};
/// use mtaio_telemetry::Sysinfo;
///
/// fn start_monitor(rt: &impl Runtime) -> Result<Monitor, ConfigError> {
///     let mut builder = Monitor::builder(rt);
///     if cfg!(not(target_os = "linux")) {
///         builder = builder.system(Sysinfo::new());
///     }
///     builder.start()
/// }
///
/// // Or take a single reading:
/// let memory = Sysinfo::new().read().memory?;
/// assert!(memory.total > 0);
/// # Ok::<(), mtaio::monitor::Unsupported>(())
/// ```
#[derive(Debug)]
pub struct Sysinfo {
    /// `None` on a system that `sysinfo` doesn't support.
    system: Option<sysinfo::System>,
    /// A separate instance, because refreshing a process can restart the machine's CPU measurement.
    processes: Option<sysinfo::System>,
    cpu: Cpu,
    cpu_read_at: Option<Instant>,
    disk: Traffic,
    network: Traffic,
}

impl Sysinfo {
    /// Creates a source.
    pub fn new() -> Self {
        Self {
            system: sysinfo::System::new().ok(),
            processes: sysinfo::System::new().ok(),
            cpu: Cpu::default(),
            cpu_read_at: None,
            disk: Traffic::default(),
            network: Traffic::default(),
        }
    }

    /// `sysinfo` reports only the utilization since its last refresh, so this adds it up over time.
    fn cpu(&mut self) -> Option<Cpu> {
        let system = self.system.as_mut()?;
        #[expect(clippy::disallowed_methods, reason = "the real CPU runs in real time")]
        let now = Instant::now();
        let elapsed = self.cpu_read_at.map(|before| now - before);
        if elapsed.is_none_or(|elapsed| elapsed > sysinfo::MINIMUM_CPU_UPDATE_INTERVAL) {
            system.refresh_cpu_usage();
            self.cpu_read_at = Some(now);
            self.cpu.cores = u32::try_from(system.cpus().len()).ok()?;

            let usage = f64::from(system.global_cpu_usage()) / 100.0;
            if usage.is_finite() {
                let capacity = elapsed.unwrap_or_default().saturating_mul(self.cpu.cores);
                let busy = capacity.mul_f64(usage.clamp(0.0, 1.0));
                self.cpu.busy += busy;
                self.cpu.idle += capacity.saturating_sub(busy);
            }
        }
        (self.cpu.cores > 0).then_some(self.cpu)
    }

    fn memory(&mut self) -> Option<Memory> {
        let system = self.system.as_mut()?;
        system.refresh_memory();
        let memory = Memory {
            total: system.total_memory(),
            available: system.available_memory(),
            swap_total: system.total_swap(),
            swap_free: system.free_swap(),
        };
        (memory.total > 0).then_some(memory)
    }

    fn disk(&mut self) -> Option<Io> {
        let only_traffic = DiskRefreshKind::nothing().with_io_usage();
        let disks = Disks::new_with_refreshed_list_specifics(only_traffic).ok()?;
        // A device that is mounted twice, or that holds several volumes, repeats its counters.
        let mut seen = BTreeSet::new();
        let devices = disks.iter().filter_map(|disk| {
            let usage = disk.usage();
            let io = Io { read: usage.total_read_bytes, written: usage.total_written_bytes };
            // Another device may be mounted in the same place later.
            let name = [disk.name(), disk.mount_point().as_os_str()].join(" ".as_ref());
            seen.insert((io.read, io.written)).then_some((name, io))
        });
        Some(self.disk.advance(devices.collect()))
    }

    fn network(&mut self) -> Option<Io> {
        let networks = Networks::new_with_refreshed_list().ok()?;
        let devices = networks.iter().filter_map(|(name, data)| {
            let is_loopback = data.ip_networks().iter().any(|network| network.addr.is_loopback());
            let io = Io { read: data.total_received(), written: data.total_transmitted() };
            (!is_loopback).then(|| (name.into(), io))
        });
        Some(self.network.advance(devices.collect()))
    }

    fn process(&mut self) -> Option<Process> {
        let processes = self.processes.as_mut()?;
        let pid = sysinfo::get_current_pid().ok()?;
        let wanted = ProcessRefreshKind::nothing().without_tasks().with_cpu().with_memory();
        processes.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), true, wanted);

        let process = processes.process(pid)?;
        let busy = Duration::from_millis(process.accumulated_cpu_time());
        Some(Process { busy, resident: process.memory(), threads: 0 })
    }

    fn read_fields(&mut self) -> System {
        const WHY: &str = "sysinfo doesn't report it on this system";
        let missing = |what| Unsupported::new(what, WHY);

        let mut system = System::unsupported(WHY);
        system.cpu = self.cpu().ok_or_else(|| missing("cpu"));
        system.memory = self.memory().ok_or_else(|| missing("memory"));
        system.load = load().ok_or_else(|| missing("load"));
        system.disk = self.disk().ok_or_else(|| missing("disk"));
        system.network = self.network().ok_or_else(|| missing("network"));
        system.process = self.process().ok_or_else(|| missing("process"));
        system
    }
}

impl Default for Sysinfo {
    fn default() -> Self {
        Self::new()
    }
}

impl SystemSource for Sysinfo {
    fn read(&mut self) -> System {
        // Descriptors can also run out in the middle of a reading.
        let system = check_access().map(|()| self.read_fields());
        system
            .and_then(|system| check_access().map(|()| system))
            .unwrap_or_else(System::unsupported)
    }
}

fn load() -> Option<Load> {
    let load = sysinfo::System::load_average().ok()?;
    Some(Load { one: load.one, five: load.five, fifteen: load.fifteen, threads: 0 })
}

/// `sysinfo` reports zeros or old values for a file that it can't open, which would resolve alerts.
/// So this checks that `/proc` is readable, which it isn't if the process is out of descriptors.
fn check_access() -> Result<(), String> {
    const PROBE: &str = "/proc/self/stat";
    if cfg!(target_os = "linux") {
        File::open(PROBE).map_err(|error| format!("{PROBE}: {error}"))?;
    }
    Ok(())
}

//! The state of the system: read from files or from a script, and shown as metrics.

use std::fs;
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::monitor::{
    Cpu, Io, Load, Memory, Monitor, Proc, Process, Rule, Signal, System, SystemSource, Unsupported,
};
use mtaio_sim::Sim;
use mtaio_test::TempDir;

const SECOND: Duration = Duration::from_secs(1);

/// A folder with the files of `/proc`, deleted when this is dropped.
pub(crate) struct Fixture(TempDir);

impl Fixture {
    pub(crate) fn new() -> Self {
        let root = TempDir::new();
        fs::create_dir_all(root.join("self")).unwrap();
        fs::create_dir_all(root.join("net")).unwrap();
        let fixture = Self(root);
        fixture.write(
            "stat",
            "cpu  100 0 50 800 50 0 0 0 0 0\ncpu0 100 0 50 800 50 0 0 0 0 0\nintr 1\n",
        );
        fixture.write("meminfo", "MemTotal: 2048 kB\nMemAvailable: 1024 kB\n");
        fixture.write("loadavg", "0.50 0.25 0.10 2/99 1234\n");
        fixture.write("diskstats", "8 0 sda 1 0 10 0 1 0 20 0 0 0 0\n");
        fixture.write("net/dev", "Inter-|\n face |\n eth0: 5 0 0 0 0 0 0 0 7 0 0 0 0 0 0 0\n");
        fixture.write("self/stat", "1 (x) S 0 0 0 0 0 0 0 0 0 0 30 12 0 0 20 0 4 0 0\n");
        fixture.write("self/status", "Name: x\nVmRSS:  64 kB\nThreads: 4\n");
        fixture
    }

    pub(crate) fn write(&self, file: &str, text: &str) {
        let path = self.0.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Replaces a file with a folder, which not even root can read.
    pub(crate) fn make_unreadable(&self, file: &str) {
        self.remove(file);
        fs::create_dir_all(self.0.join(file)).unwrap();
    }

    pub(crate) fn remove(&self, file: &str) {
        let path = self.0.join(file);
        if path.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) }.unwrap();
    }

    pub(crate) fn proc(&self) -> Proc {
        Proc::at(&*self.0)
    }

    /// With the limits of control groups, which are in the folder `cgroup`.
    pub(crate) fn limited(&self) -> System {
        self.container().read()
    }

    pub(crate) fn container(&self) -> Proc {
        self.proc().cgroups(self.0.join("cgroup"))
    }
}

pub(crate) fn missing(system: &System) -> Vec<&'static str> {
    system.missing().map(Unsupported::what).collect()
}

#[test]
fn files_are_read_again_each_time() {
    let fixture = Fixture::new();
    let mut proc = fixture.proc();
    let system = proc.read();
    assert_eq!(missing(&system), [""; 0]);
    let cpu = Cpu { busy: SECOND * 3 / 2, idle: SECOND * 17 / 2, cores: 1 };
    assert_eq!(system.cpu, Ok(cpu));
    assert_eq!(system.memory.as_ref().map(|memory| memory.available), Ok(1_024 << 10));
    assert_eq!(system.load, Ok(Load { one: 0.5, five: 0.25, fifteen: 0.1, threads: 99 }));
    assert_eq!(system.disk, Ok(Io { read: 5_120, written: 10_240 }));
    assert_eq!(system.network, Ok(Io { read: 5, written: 7 }));
    let process = Process { busy: SECOND * 42 / 100, resident: 64 << 10, threads: 4 };
    assert_eq!(system.process, Ok(process));

    // A shorter file must leave nothing of the longer one.
    fixture.write("loadavg", "7 6 5 1/9 1\n");
    assert_eq!(proc.read().load, Ok(Load { one: 7.0, five: 6.0, fifteen: 5.0, threads: 9 }));
}

#[test]
fn only_unreadable_parts_are_missing() {
    let fixture = Fixture::new();
    let mut proc = fixture.proc();
    fs::remove_file(fixture.0.join("diskstats")).unwrap();
    fixture.write("meminfo", "MemTotal: lots\n");
    fixture.write("self/status", "Threads: 4\n");
    let system = proc.read();
    assert_eq!(missing(&system), ["memory", "disk", "process"]);
    let told = system.memory.unwrap_err();
    assert_eq!(told.what(), "memory");
    assert!(told.why().ends_with("meminfo: not in the format that Linux writes"), "{told}");
    assert!(system.disk.unwrap_err().why().contains("diskstats: "));
    // The file is opened again.
    fixture.write("diskstats", "");
    assert_eq!(proc.read().disk, Ok(Io::default()));
}

#[test]
fn a_steady_rate_stays_steady_while_disks_come_and_go() {
    Sim::run(0, |rt| async move {
        let fixture = Fixture::new();
        let rate = Signal::rate("system_disk_read_bytes_total", SECOND * 10);
        let monitor = Monitor::builder(&rt)
            .system(fixture.proc())
            .rule(Rule::above("too high", rate.clone(), 1_024_000.0))
            .rule(Rule::below("too low", rate, 1_024_000.0))
            .build()
            .unwrap();

        let line = |name, sectors| format!("8 0 {name} 1 0 {sectors} 0 1 0 0 0 0 0 0\n");
        // The idle disk is detached, attached again, and then replaced by a new one.
        for (step, idle) in (0..).zip([Some(900), Some(900), None, None, Some(900), Some(7)]) {
            let idle = idle.map(|sectors| line("sdb", sectors)).unwrap_or_default();
            fixture.write("diskstats", &(line("sda", 30_000_000 + 20_000 * step) + &idle));
            monitor.start();
            rt.sleep(if step == 0 { SECOND * 5 } else { SECOND * 10 }).await;
        }
        assert_eq!((monitor.stats().looks, monitor.stats().episodes), (6, 0));
    });
}

fn write_interfaces(fixture: &Fixture, file: &str, interfaces: &[(&str, u64)]) {
    let line = |(name, bytes): &(&str, u64)| format!("{name}: {bytes} 0 0 0 0 0 0 0 {bytes}\n");
    let lines: String = interfaces.iter().map(line).collect();
    fixture.write(file, &format!("Inter-|\n face |\n{lines}"));
}

#[test]
fn network_traffic_neither_falls_nor_jumps_when_interfaces_come_and_go() {
    let fixture = Fixture::new();
    let mut proc = fixture.proc();
    for (interfaces, total) in [
        (&[("eth0", 100), ("eth1", 50), ("tun0", 70)][..], 150),
        (&[("eth0", 101), ("tun0", 71)], 151),
        (&[("eth0", 102), ("eth1", 900), ("tun0", 72)], 152),
        (&[("eth0", 103), ("eth1", 902), ("tun0", 73)], 155),
        // Without an interface of its own, a container counts the stacked ones.
        (&[("tun0", 74)], 155),
        (&[("tun0", 79)], 160),
    ] {
        write_interfaces(&fixture, "net/dev", interfaces);
        assert_eq!(proc.read().network, Ok(Io { read: total, written: total }), "{interfaces:?}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_process_that_is_denied_the_hosts_interfaces_reads_its_own() {
    use std::os::unix::fs::PermissionsExt;

    let fixture = Fixture::new();
    let mut proc = fixture.proc();
    let mut received = || proc.read().network.ok().map(|io| io.read);
    write_interfaces(&fixture, "1/net/dev", &[("eth0", 1_000)]);
    write_interfaces(&fixture, "net/dev", &[("eth0", 50)]);
    assert_eq!(received(), Some(1_000));

    let of_host = fixture.0.join("1/net/dev");
    fs::set_permissions(&of_host, fs::Permissions::from_mode(0o000)).unwrap();
    if fs::read(&of_host).is_ok() {
        return rerun_without_capabilities();
    }

    assert_eq!(received(), Some(1_000));
    write_interfaces(&fixture, "net/dev", &[("eth0", 57)]);
    assert_eq!(received(), Some(1_007));
}

/// Runs the current test in a process that obeys file permissions, which root otherwise ignores.
#[cfg(target_os = "linux")]
fn rerun_without_capabilities() {
    const IS_RERUN: &str = "MTAIO_WITHOUT_CAPABILITIES";
    assert!(std::env::var_os(IS_RERUN).is_none(), "file permissions should apply");

    let binary = mtaio_test::process::this_binary();
    let output = std::process::Command::new("setpriv")
        .args(["--bounding-set=-all", "--inh-caps=-all"])
        .arg(binary.get_program())
        .args(binary.get_args())
        .args(["--exact", std::thread::current().name().unwrap()])
        .env(IS_RERUN, "1")
        .output()
        .expect("`setpriv` from util-linux should be installed");
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
}

#[test]
#[cfg(unix)] // Windows denies access to a folder, so the process would read its own interfaces.
fn the_interfaces_of_a_host_and_of_its_container_are_never_confused() {
    let fixture = Fixture::new();
    let mut proc = fixture.proc();
    let mut received = || proc.read().network.ok().map(|io| io.read);
    write_interfaces(&fixture, "1/net/dev", &[("eth0", 1_000)]);
    assert_eq!(received(), Some(1_000));

    fixture.make_unreadable("1/net/dev");
    assert_eq!(received(), None);
    fixture.remove("1/net/dev");
    assert_eq!(received(), Some(1_000));
    write_interfaces(&fixture, "1/net/dev", &[("eth0", 1_010)]);
    assert_eq!(received(), Some(1_000));
}

#[test]
#[cfg(target_os = "linux")]
fn linux_has_all_parts() {
    let mut proc = Proc::new();
    let system = proc.read();
    let memory = system.memory.unwrap();
    assert!(memory.total > 0 && memory.available <= memory.total);
    let process = system.process.unwrap();
    assert!(process.threads > 0 && process.resident > 0);
    let cpu = system.cpu.unwrap();
    assert!(cpu.cores > 0 && cpu.busy > Duration::ZERO);
    assert!(system.load.unwrap().threads > 0);
    let later = proc.read().cpu.unwrap();
    assert!(later.busy >= cpu.busy);
}

#[test]
#[cfg(not(target_os = "linux"))]
fn other_systems_have_no_parts() {
    let system = Proc::new().read();
    assert_eq!(missing(&system), ["cpu", "memory", "load", "disk", "network", "process"]);
    assert!(system.load.unwrap_err().to_string().contains("Linux"));
}

/// A machine that is busier at each reading.
fn script() -> impl SystemSource {
    let mut asked = 0_u32;
    move || {
        asked += 1;
        let mut system = System::default();
        let cpu = Cpu { busy: SECOND * asked * asked, idle: SECOND * 10 * asked, cores: 2 };
        system.cpu = Ok(cpu);
        system.load = Ok(Load { one: f64::from(asked), threads: 3, ..Load::default() });
        system.memory =
            Ok(Memory { total: 100, available: 100 - u64::from(asked), ..Memory::default() });
        system.disk = Ok(Io { read: 10, written: 20 });
        system
    }
}

#[test]
fn a_script_replaces_the_system_and_becomes_metrics() {
    Sim::run(0, |rt| async move {
        let monitor = Monitor::builder(&rt).interval(SECOND).system(script()).build().unwrap();
        monitor.start();
        rt.sleep(SECOND * 5 / 2).await;
        monitor.shutdown().await;
        let values = |name: &str| -> Vec<(String, Vec<f64>)> {
            let series = monitor.history(name, ..);
            let values = series.into_iter().map(|series| {
                let values = series.points.iter().map(|point| point.value).collect();
                (series.labels.to_string(), values)
            });
            values.collect()
        };
        let one = |values: [f64; 3]| vec![(String::new(), values.to_vec())];
        assert_eq!(values("system_load1"), one([1.0, 2.0, 3.0]));
        assert_eq!(values("system_memory_available_bytes"), one([99.0, 98.0, 97.0]));
        assert_eq!(values("system_disk_written_bytes_total"), one([20.0, 20.0, 20.0]));
        assert_eq!(
            values("system_cpu_seconds_total"),
            [
                (r#"{mode="busy"}"#.into(), vec![1.0, 4.0, 9.0]),
                (r#"{mode="idle"}"#.into(), vec![10.0, 20.0, 30.0]),
            ]
        );
        // 3 of 13 s, then 5 of 15 s.
        assert_eq!(
            values("system_cpu_usage_ratio"),
            [(String::new(), vec![3.0 / 13.0, 5.0 / 15.0])]
        );
        assert_eq!(
            values("system_network_sent_bytes_total"),
            [],
            "an unscripted metric should be absent"
        );
        let reading = monitor.current().unwrap();
        assert_eq!(reading.cpu_usage, Some(5.0 / 15.0));
        assert_eq!(missing(&reading.system), ["network", "process"]);
        assert!(reading.metrics.get("system_load1", &[]).is_some());
    });
}

#[test]
fn no_usage_is_reported_until_cpu_time_advances() {
    Sim::run(0, |rt| async move {
        let mut busy = [10, 5, 5].into_iter();
        let source = move || {
            let mut system = System::default();
            let busy = SECOND * busy.next().unwrap_or(0);
            system.cpu = Ok(Cpu { busy, idle: SECOND, cores: 1 });
            system
        };
        let monitor = Monitor::builder(&rt).interval(SECOND).system(source).build().unwrap();
        monitor.start();
        for _ in 0..3 {
            rt.sleep(SECOND).await;
            assert_eq!(monitor.current().unwrap().cpu_usage, None);
        }
        monitor.shutdown().await;
    });
}

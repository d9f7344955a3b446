//! Formats of the files in `/proc`.

use std::time::Duration;

use mtaio::monitor::{Cpu, Io, Load, Memory, Process, System, SystemSource, Unsupported};

use crate::system::Fixture;

/// Reads one part of the system, with `text` as the content of `file`.
fn read<T>(file: &str, text: &str, part: fn(System) -> Result<T, Unsupported>) -> Option<T> {
    let fixture = Fixture::new();
    fixture.write(file, text);
    part(fixture.proc().read()).ok()
}

fn cpu(text: &str) -> Option<Cpu> {
    read("stat", text, |system| system.cpu)
}

fn memory(text: &str) -> Option<Memory> {
    read("meminfo", text, |system| system.memory)
}

fn load(text: &str) -> Option<Load> {
    read("loadavg", text, |system| system.load)
}

fn disk(text: &str) -> Option<Io> {
    read("diskstats", text, |system| system.disk)
}

fn network(text: &str) -> Option<Io> {
    read("net/dev", text, |system| system.network)
}

const fn hundredths(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 10)
}

#[test]
fn cpu_times() {
    let text = "cpu  10 20 30 400 50 6 7 8 9 10\ncpu0 5 10 15 200 25 3 3 4 4 5\n\
                cpu1 5 10 15 200 25 3 4 4 5 5\nintr 99 0 0\nctxt 1\n";
    let known = Cpu { busy: hundredths(81), idle: hundredths(450), cores: 2 };
    assert_eq!(cpu(text), Some(known));
    // Linux before 2.6 has four columns.
    let old = Cpu { busy: hundredths(60), idle: hundredths(400), cores: 0 };
    assert_eq!(cpu("cpu 10 20 30 400\n"), Some(old));
    for wrong in ["", "cpu", "cpu 1 2 3", "cpu 1 2 3 x", "cpu0 1 2 3 4", "cpu 1 2 3 -4"] {
        assert_eq!(cpu(wrong), None, "{wrong:?}");
    }
    // The kernel's counters may exceed the range of a `Duration`.
    let most = format!("cpu {0} {0} {0} {0}", u64::MAX);
    assert!(cpu(&most).is_some());
}

#[test]
fn memory_sizes() {
    let text = "MemTotal:       16384 kB\nMemFree:  1 kB\nMemAvailable:    8192 kB\n\
                SwapTotal:       2048 kB\nSwapFree:         1024 kB\n";
    let known = Memory {
        total: 16_384 << 10,
        available: 8_192 << 10,
        swap_total: 2_048 << 10,
        swap_free: 1_024 << 10,
    };
    assert_eq!(memory(text), Some(known));
    assert_eq!(memory("MemTotal: 1 kB\n"), None, "Linux before 3.14 has no `MemAvailable`");
    assert_eq!(memory("MemTotal: 1 MB\nMemAvailable: 1 kB\n"), None);
    let without_swap = memory("MemTotal: 2 kB\nMemAvailable: 1 kB\n").unwrap();
    assert_eq!((without_swap.total, without_swap.swap_total), (2 << 10, 0));
}

#[test]
fn load_averages() {
    let known = Load { one: 0.2, five: 0.18, fifteen: 12.0, threads: 80 };
    assert_eq!(load("0.20 0.18 12.00 1/80 11206\n"), Some(known));
    for wrong in ["", "0.2 0.1", "0.2 0.1 x 1/80 3", "0.2 0.1 0.1 80 3", "NaN 0 0 1/80 3"] {
        assert_eq!(load(wrong), None, "{wrong:?}");
    }
}

#[test]
fn disks_count_once() {
    let line = |name: &str, read: u64, written: u64| {
        format!("   8  0 {name} 1 2 {read} 4 5 6 {written} 8 9 10 11 0 0 0 0\n")
    };
    let text = [
        line("sda", 100, 10),
        line("sda1", 60, 6),
        line("sda12", 40, 4),
        line("sdaa", 1_000, 100),
        line("nvme0n1", 10_000, 1_000),
        line("nvme0n1p1", 10_000, 1_000),
        // Another disk, although its name starts with the first one's.
        line("nvme0n10", 100_000, 10_000),
        line("dm-0", 7, 7),
        line("loop3", 7, 7),
        line("md127", 7, 7),
        line("zram0", 7, 7),
        line("bcache0", 7, 7),
        line("zd16", 7, 7),
        line("nvme0c1n1", 7, 7),
        line("vda", 1_000_000, 100_000),
        line("vda1", 7, 7),
    ]
    .concat();
    let sectors = Io { read: 1_111_100 * 512, written: 111_110 * 512 };
    assert_eq!(disk(&text), Some(sectors));
    assert_eq!(disk(""), Some(Io::default()), "a machine may have no disk");
    assert_eq!(disk("8 0 sda 1 2\n"), None);
}

#[test]
fn networks_without_loopback() {
    let titles = "Inter-|   Receive         |  Transmit\n face |bytes    packets errs\n";
    let lines = "    lo:  999 1 0 0 0 0 0 0  999 1 0 0 0 0 0 0\n  \
                 eth0: 1000 1 0 0 0 0 0 0   20 1 0 0 0 0 0 0\n\
                 wlan0:5 1 0 0 0 0 0 0 7 1 0 0 0 0 0 0\n";
    let known = Io { read: 1_005, written: 27 };
    assert_eq!(network(&format!("{titles}{lines}")), Some(known));
    assert_eq!(network(titles), Some(Io::default()));
    assert_eq!(network(lines), None);
    assert_eq!(network(""), None);
}

#[test]
fn traffic_counts_once() {
    let titles = "Inter-|   Receive         |  Transmit\n face |bytes    packets errs\n";
    let line = |name: &str, bytes: u64| format!("{name}: {bytes} 0 0 0 0 0 0 0 {bytes} 0 0\n");
    let members = [line("eth0", 100), line("eth1", 10), line("enp3s0f1", 1)].concat();
    let stacked: String = ["bond0", "br-4f2a", "docker0", "veth1a2b", "eth0.7", "wg0", "virbr0"]
        .map(|name| line(name, 1_000))
        .concat();
    let known = Io { read: 111, written: 111 };
    assert_eq!(network(&format!("{titles}{stacked}{members}")), Some(known));
    // A container without privileges may have nothing else.
    let known = Io { read: 5, written: 5 };
    assert_eq!(network(&format!("{titles}{}{}", line("lo", 9), line("tap0", 5))), Some(known));
}

#[test]
fn the_network_of_a_host_is_that_of_its_first_process() {
    let fixture = Fixture::new();
    let text = "Inter-|\n face |\n eth0: 50 0 0 0 0 0 0 0 70 0 0 0 0 0 0 0\n";
    fixture.write("1/net/dev", text);
    assert_eq!(fixture.proc().read().network, Ok(Io { read: 50, written: 70 }));
}

#[test]
fn a_process_with_any_name() {
    let process = |file, text| read(file, text, |system| system.process);
    let stat = "42 (a ) b (c) 7) S 1 2 3 4 5 6 7 8 9 10 250 50 0 0 20 0 9 0 1\n";
    assert_eq!(process("self/stat", stat).map(|process| process.busy), Some(hundredths(300)));
    assert_eq!(process("self/stat", "42 (a) S 1 2 3"), None);
    let status = "Name:\tx\nVmRSS:\t    2048 kB\nThreads:\t9\n";
    let known = Process { busy: hundredths(42), resident: 2_048 << 10, threads: 9 };
    assert_eq!(process("self/status", status), Some(known));
    assert_eq!(process("self/status", "Threads:\t9\n"), None, "a kernel thread has no memory");
}

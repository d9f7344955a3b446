//! `Sysinfo`, compared with readings of `/proc` just before and after it.

#![allow(clippy::disallowed_methods, reason = "it measures the real machine")]

#[path = "../../src/system/traffic.rs"]
mod traffic;

use std::env;
use std::fs::File;
use std::process::Command;
use std::time::Duration;

use mtaio::monitor::{Io, Proc, Registry, System, SystemSource};
use mtaio_telemetry::Sysinfo;

const MIB: f64 = (1 << 20) as f64;

/// The machine, without container limits.
fn reference() -> System {
    Proc::at("/proc").read()
}

/// Other programs change the figures at any time, so one of several attempts has to agree.
fn agrees(what: &str, mut attempt: impl FnMut() -> Result<(), String>) {
    let misses: Vec<_> = (0..20).map_while(|_| attempt().err()).collect();
    assert!(misses.len() < 20, "{what}: {misses:?}");
}

fn compare(what: &str, tolerance: f64, figure: fn(System) -> f64) {
    let mut source = Sysinfo::new();
    agrees(what, || {
        let [before, value, after] = [reference(), source.read(), reference()].map(figure);
        let range = before.min(after) - tolerance..=before.max(after) + tolerance;
        range.contains(&value).then_some(()).ok_or(format!("{value} is outside {range:?}"))
    });
}

#[test]
fn gauges_and_process_time_agree_with_proc() {
    compare("cores", 0.0, |it| it.cpu.unwrap().cores.into());
    compare("memory", 0.0, |it| it.memory.unwrap().total as f64);
    compare("available memory", 16.0 * MIB, |it| it.memory.unwrap().available as f64);
    compare("swap", 0.0, |it| it.memory.unwrap().swap_total as f64);
    compare("free swap", MIB, |it| it.memory.unwrap().swap_free as f64);
    compare("load over 1 min", 0.0, |it| it.load.unwrap().one);
    compare("load over 15 min", 0.0, |it| it.load.unwrap().fifteen);
    compare("resident memory", 2.0 * MIB, |it| it.process.unwrap().resident as f64);
    compare("process CPU time", 0.0, |it| it.process.unwrap().busy.as_secs_f64());
}

#[test]
fn cpu_utilization_agrees_with_proc() {
    let mut source = Sysinfo::new();
    agrees("utilization", || {
        let before = [reference(), source.read()].map(|it| it.cpu.unwrap());
        std::thread::sleep(Duration::from_millis(500));
        let after = [reference(), source.read()].map(|it| it.cpu.unwrap());
        let [expected, usage] = [0, 1].map(|at| {
            let busy = after[at].busy.saturating_sub(before[at].busy);
            busy.div_duration_f64(busy + after[at].idle.saturating_sub(before[at].idle))
        });
        ((usage - expected).abs() < 0.1).then_some(()).ok_or(format!("{usage}, not {expected}"))
    });
}

#[test]
fn traffic_is_not_counted_again_at_each_reading() {
    let bytes = |it: System| [it.disk, it.network].map(|io| io.unwrap().read);
    agrees("traffic", || {
        let mut source = Sysinfo::new();
        let [first, second] = [source.read(), source.read()].map(bytes);
        let is_steady = (0..2).all(|at| (first[at]..=first[at] * 3 / 2).contains(&second[at]));
        is_steady.then_some(()).ok_or(format!("{first:?}, then {second:?}"))
    });
}

#[test]
fn unknown_thread_counts_are_not_exported() {
    let registry = Registry::new();
    registry.watch("machine", || Sysinfo::new().read()).unwrap();
    let text = registry.render();
    assert!(text.contains("system_load1{") && !text.contains("_threads"), "{text}");
}

#[test]
fn traffic_does_not_jump_when_a_device_is_unreadable_removed_or_added() {
    let mut traffic = traffic::Traffic::default();
    for (devices, total) in [
        (&[("a", 100), ("b", 50)][..], 150),
        (&[("a", 0), ("b", 51)], 151),
        (&[("a", 102), ("b", 52)], 154),
        (&[("a", 103)], 155),
        (&[("a", 104), ("b", 900)], 156),
        (&[("a", 105), ("b", 901)], 158),
    ] {
        let io = |bytes| Io { read: bytes, written: bytes };
        let counters = devices.iter().map(|(name, bytes)| (name.into(), io(*bytes)));
        assert_eq!(traffic.advance(counters.collect()), io(total), "{devices:?}");
    }
}

/// It runs itself in a child process with a low limit.
#[test]
fn nothing_is_reported_while_the_process_is_out_of_descriptors() {
    if env::var_os("MTAIO_FEW_DESCRIPTORS").is_none() {
        let binary = mtaio_test::process::this_binary();
        let output = Command::new("sh")
            .args(["-c", r#"ulimit -n 64 && exec "$0" "$@" nothing_is_reported_while"#])
            .arg(binary.get_program())
            .args(binary.get_args())
            .env("MTAIO_FEW_DESCRIPTORS", "1")
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
        return;
    }

    let mut source = Sysinfo::new();
    assert_eq!(source.read().missing().count(), 0);

    let files: Vec<_> = (0..64).map_while(|_| File::open("/dev/null").ok()).collect();
    assert_eq!(source.read().missing().count(), 6);

    drop(files);
    assert_eq!(source.read().missing().count(), 0);
}

//! The standard process metrics in a scrape.

use mtaio::monitor::{Monitor, Registry};

use crate::monitor::{SECOND, sim};
use crate::system::Fixture;

#[test]
fn a_scrape_has_the_standard_names_without_labels() {
    let fixture = Fixture::new();
    fixture.write("stat", "cpu 1 1 1 1\nbtime 1700000000\n");
    fixture.write("self/stat", "1 (a) b) S 0 0 0 0 0 0 0 0 0 0 30 12 0 0 20 0 4 0 250 9\n");
    fixture.write("self/status", "VmSize: 128 kB\nVmRSS: 64 kB\nThreads: 4\n");
    let limits = "Max open files 1024 4096 files\nMax address space unlimited unlimited bytes\n";
    fixture.write("self/limits", limits);
    (0..3).for_each(|fd| fixture.write(&format!("self/fd/{fd}"), ""));

    let registry = Registry::new();
    registry.register(fixture.proc()).unwrap();
    let text = registry.render();
    assert_eq!(
        text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>(),
        [
            "process_cpu_seconds_total 0.42",
            "process_max_fds 1024",
            "process_open_fds 3",
            "process_resident_memory_bytes 65536",
            "process_start_time_seconds 1700000002.5",
            "process_threads 4",
            "process_virtual_memory_bytes 131072",
            "process_virtual_memory_max_bytes 1.8446744073709552e19",
        ]
    );
}

/// Alerts detect restarts with `changes(process_start_time_seconds)`.
#[test]
fn the_start_time_stays_the_same_when_the_clock_is_set() {
    let fixture = Fixture::new();
    let registry = Registry::new();
    registry.register(fixture.proc()).unwrap();
    for boot in [1_000, 1_007] {
        fixture.write("stat", &format!("cpu 1 1 1 1\nbtime {boot}\n"));
        let text = registry.render();
        assert!(text.contains("process_start_time_seconds 1000\n"), "{text}");
    }
}

#[test]
fn a_programs_own_process_metrics_are_never_duplicated() {
    sim(|rt| async move {
        let fixture = Fixture::new();
        let registry = Registry::new();
        registry.gauge("process_threads", "Ours.").unwrap();
        let own = registry.render();

        let monitor = Monitor::builder(&rt).registry(&registry).system(fixture.proc());
        let monitor = monitor.start().unwrap();
        rt.advance(SECOND).await;
        assert_eq!(registry.register(fixture.proc()).unwrap_err().field(), "name");
        assert_eq!(registry.render(), own);
        monitor.shutdown().await;
    });
}

#[test]
#[cfg(target_os = "linux")]
fn descriptors_are_reported_when_they_run_out() {
    if mtaio_test::process::rerun_with_few_descriptors("descriptors_are_reported_when_they_run_out")
    {
        return;
    }

    let registry = Registry::new();
    registry.register(mtaio::monitor::Proc::new()).unwrap();
    let value = |name| registry.gather().get(name, &[]).unwrap().as_f64();
    assert_eq!(registry.gather().families.len(), 8);
    assert!(value("process_open_fds") < 64.0);

    let _files: Vec<_> = (0..64).map_while(|_| std::fs::File::open("/dev/null").ok()).collect();
    assert_eq!(value("process_max_fds"), 64.0);
    assert!(value("process_open_fds") >= 64.0);
}

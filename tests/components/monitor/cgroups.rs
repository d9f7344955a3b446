//! Container limits, read from directories laid out as the kernel does.

use std::time::Duration;

use mtaio::monitor::{Cpu, Memory, System, SystemSource};

use crate::system::{Fixture, missing};

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

/// A machine with 8 GiB, of which 6 are available, and 4 CPUs that are busy for 100 of 400 s.
fn machine() -> Fixture {
    let fixture = Fixture::new();
    fixture.write("meminfo", "MemTotal: 8388608 kB\nMemAvailable: 6291456 kB\nSwapTotal: 4 kB\n");
    let core = |number| format!("cpu{number} 2500 0 0 7500 0 0 0 0 0 0\n");
    let cores: String = (0..4).map(core).collect();
    fixture.write("stat", &format!("cpu  10000 0 0 30000 0 0 0 0 0 0\n{cores}intr 1\n"));
    fixture
}

fn memory(system: &System) -> (u64, u64) {
    let Memory { total, available, .. } = system.memory.clone().unwrap();
    (total / MIB, available / MIB)
}

#[test]
fn without_limits_the_machines_totals_apply() {
    let fixture = machine();
    let whole = Cpu { busy: SECOND * 100, idle: SECOND * 300, cores: 4 };
    let no_limits = |fixture: &Fixture| {
        let system = fixture.limited();
        assert_eq!((memory(&system), system.cpu), ((8_192, 6_144), Ok(whole)));
    };
    no_limits(&fixture);
    fixture.write("self/cgroup", "0::/\n");
    no_limits(&fixture);
    fixture.write("cgroup/memory.max", "max\n");
    fixture.write("cgroup/cpu.max", "max 100000\n");
    no_limits(&fixture);
    // More than the machine has.
    fixture.write("cgroup/memory.max", "99999999999999\n");
    fixture.write("cgroup/cpu.max", "900000 100000\n");
    no_limits(&fixture);
}

#[test]
fn a_container_of_version_2() {
    let fixture = machine();
    fixture.write("self/cgroup", "0::/\n");
    fixture.write("cgroup/memory.max", &format!("{}\n", 256 * MIB));
    fixture.write("cgroup/memory.current", &format!("{}\n", 200 * MIB));
    // The cache can be freed.
    fixture.write("cgroup/memory.stat", &format!("anon 1\ninactive_file {}\n", 100 * MIB));
    fixture.write("cgroup/cpu.max", "150000 100000\n");
    fixture.write("cgroup/cpu.stat", "usage_usec 30000000\nuser_usec 1\n");
    let system = fixture.limited();
    assert_eq!(memory(&system), (256, 156));
    // 1.5 CPUs for 100 s.
    assert_eq!(system.cpu, Ok(Cpu { busy: SECOND * 30, idle: SECOND * 120, cores: 2 }));
    // The host's view has no limits.
    assert_eq!(memory(&fixture.proc().read()), (8_192, 6_144));
}

#[test]
fn a_container_of_version_1() {
    let fixture = machine();
    // The path is the host's, and the container sees its own cgroup as the root.
    fixture.write("self/cgroup", "9:memory:/docker/4f2a\n4:cpuacct,cpu:/docker/4f2a\n0::/x\n");
    fixture.write("cgroup/memory/memory.limit_in_bytes", &format!("{}\n", 512 * MIB));
    fixture.write("cgroup/memory/memory.usage_in_bytes", &format!("{}\n", 300 * MIB));
    fixture.write("cgroup/memory/memory.stat", &format!("total_inactive_file {}\n", 44 * MIB));
    fixture.write("cgroup/cpu/cpu.cfs_quota_us", "50000\n");
    fixture.write("cgroup/cpu/cpu.cfs_period_us", "100000\n");
    fixture.write("cgroup/cpu/cpuacct.usage", "20000000000\n");
    let system = fixture.limited();
    assert_eq!(memory(&system), (512, 256));
    assert_eq!(system.cpu, Ok(Cpu { busy: SECOND * 20, idle: SECOND * 30, cores: 1 }));

    fixture.write("cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
    fixture.write("cgroup/cpu/cpu.cfs_quota_us", "-1\n");
    let system = fixture.limited();
    assert_eq!((memory(&system), system.cpu.unwrap().cores), ((8_192, 6_144), 4));
}

/// On ECS, the limit is the task's, whose group encloses the container's.
#[test]
fn version_1_has_the_limit_of_a_group_that_the_container_cannot_see() {
    const UNLIMITED: u64 = 9_223_372_036_854_771_712;
    let fixture = machine();
    fixture.write("self/cgroup", "9:memory:/ecs/task/4f2a\n");
    fixture.write("cgroup/memory/memory.usage_in_bytes", &format!("{}\n", 300 * MIB));

    for (own, inherited, expected) in [
        (UNLIMITED, 2_048 * MIB, (2_048, 1_748)),
        (4_096 * MIB, 2_048 * MIB, (2_048, 1_748)),
        (512 * MIB, 512 * MIB, (512, 212)),
        (UNLIMITED, UNLIMITED, (8_192, 6_144)),
    ] {
        let stat = format!("hierarchical_memsw_limit 1\nhierarchical_memory_limit {inherited}\n");
        fixture.write("cgroup/memory/memory.limit_in_bytes", &format!("{own}\n"));
        fixture.write("cgroup/memory/memory.stat", &stat);
        assert_eq!(memory(&fixture.limited()), expected);
    }
}

/// A systemd service has a cgroup nested in others, whose limits apply too.
#[test]
fn the_strictest_of_nested_groups_applies() {
    let fixture = machine();
    fixture.write("self/cgroup", "0::/system.slice/a:b.service\n");
    for (group, limit, current, quota) in
        [("system.slice/a:b.service", 4_096, 100, 300_000), ("system.slice", 2_048, 1_948, 200_000)]
    {
        fixture.write(&format!("cgroup/{group}/memory.max"), &(limit * MIB).to_string());
        fixture.write(&format!("cgroup/{group}/memory.current"), &(current * MIB).to_string());
        fixture.write(&format!("cgroup/{group}/cpu.max"), &format!("{quota} 100000"));
        fixture.write(&format!("cgroup/{group}/cpu.stat"), &format!("usage_usec {quota}"));
    }
    let system = fixture.limited();
    assert_eq!(memory(&system), (2_048, 100));
    assert_eq!(system.cpu.map(|cpu| (cpu.busy, cpu.cores)), Ok((Duration::from_millis(200), 2)));
}

#[test]
fn malformed_limits_are_none() {
    let fixture = machine();
    fixture.write("self/cgroup", "nonsense\n0::/../../elsewhere\n");
    fixture.write("cgroup/memory.max", "-5\n");
    fixture.write("cgroup/cpu.max", "1 0\n");
    let system = fixture.limited();
    assert_eq!((memory(&system), system.cpu.unwrap().cores), ((8_192, 6_144), 4));
    fixture.write("cgroup/cpu.max", "0 100000\n");
    assert_eq!(fixture.limited().cpu.unwrap().cores, 4);
}

/// Writes the times of 32 CPUs after `seconds`, of which only numbers 4 and 5 are busy.
fn two_busy_cpus(fixture: &Fixture, seconds: u32) {
    let ticks = seconds * 100;
    let core = |number| match number {
        4 | 5 => format!("cpu{number} {ticks} 0 0 0\n"),
        _ => format!("cpu{number} 0 0 0 {ticks}\n"),
    };
    let cores: String = (0..32).map(core).collect();
    fixture.write("stat", &format!("cpu  {} 0 0 {}\n{cores}intr 1\n", ticks * 2, ticks * 30));
}

#[test]
fn a_saturated_cpuset_has_its_own_cores_and_no_idle_time() {
    for (groups, file, text) in [
        ("0::/\n", "cgroup/cpuset.cpus.effective", "4-5\n"),
        ("0::/pod/app\n", "cgroup/pod/cpuset.cpus.effective", "4,5\n"),
        ("3:cpuset:/docker/4f2a\n", "cgroup/cpuset/cpuset.effective_cpus", "4-5\n"),
        ("0::/\n", "self/status", "Cpus_allowed_list:\t4-5\n"),
    ] {
        let fixture = machine();
        two_busy_cpus(&fixture, 10);
        fixture.write("self/cgroup", groups);
        fixture.write(file, text);
        let saturated = Cpu { busy: SECOND * 20, idle: Duration::ZERO, cores: 2 };
        assert_eq!(fixture.limited().cpu, Ok(saturated), "{file}");
        assert_eq!(fixture.proc().read().cpu.unwrap().cores, 32, "the host should have no limits");
    }
}

#[test]
fn the_lower_of_cpuset_and_quota_applies() {
    let fixture = machine();
    two_busy_cpus(&fixture, 10);
    fixture.write("self/cgroup", "0::/\n");
    fixture.write("cgroup/cpu.stat", "usage_usec 1\n");
    for (set, quota, cores) in
        [("4-5", 8, 2), ("4-5", 1, 1), ("", 8, 8), ("9-2", 8, 8), ("0-4294967295", 99, 32)]
    {
        fixture.write("cgroup/cpuset.cpus.effective", set);
        fixture.write("cgroup/cpu.max", &format!("{quota}00000 100000\n"));
        assert_eq!(fixture.limited().cpu.unwrap().cores, cores, "{set:?} with {quota}");
    }
}

#[test]
fn idle_time_never_drops_in_a_saturated_or_resized_container() {
    let fixture = machine();
    fixture.write("self/cgroup", "0::/\n");
    let mut proc = fixture.container();
    let steps = [(100, 2, 150, 50), (110, 2, 171, 50), (120, 1, 180, 61), (130, 1, 184, 67)];
    for (uptime, quota, used, idle) in steps {
        two_busy_cpus(&fixture, uptime);
        fixture.write("cgroup/cpu.max", &format!("{quota}00000 100000\n"));
        fixture.write("cgroup/cpu.stat", &format!("usage_usec {used}000000\n"));
        assert_eq!(proc.read().cpu.unwrap().idle, SECOND * idle, "after {uptime} s");
    }
}

/// Kubernetes changes the shared cpuset whenever a pod with exclusive CPUs starts or stops. A
/// reading without CPU time would resolve an alert on the utilization.
#[test]
fn no_cpu_time_is_lost_when_the_cpuset_changes() {
    let fixture = machine();
    fixture.write("self/cgroup", "0::/\n");
    let mut proc = fixture.container();
    for (uptime, set, cores) in [(10, "4-5", 2), (20, "4-6", 3), (30, "0-31", 32), (40, "4-5", 2)] {
        two_busy_cpus(&fixture, uptime);
        fixture.write("cgroup/cpuset.cpus.effective", set);
        let cpu = proc.read().cpu.unwrap();
        assert_eq!((cpu.busy, cpu.cores), (SECOND * uptime * 2, cores));
    }
}

#[test]
fn a_quota_applies_when_cpuacct_is_mounted_separately() {
    let fixture = machine();
    fixture.write("self/cgroup", "2:cpuacct:/app\n1:cpu:/app\n");
    fixture.write("cgroup/cpu/app/cpu.cfs_quota_us", "100000\n");
    fixture.write("cgroup/cpu/app/cpu.cfs_period_us", "100000\n");
    fixture.write("cgroup/cpuacct/app/cpuacct.usage", "90000000000\n");
    assert_eq!(fixture.limited().cpu, Ok(Cpu { busy: SECOND * 90, idle: SECOND * 10, cores: 1 }));
}

#[test]
fn a_full_pod_leaves_little_memory_for_its_container() {
    let fixture = machine();
    fixture.write("self/cgroup", "0::/pod/app\n");
    for (group, limit, current) in [("pod/app", 512, 100), ("pod", 1_024, 1_014)] {
        fixture.write(&format!("cgroup/{group}/memory.max"), &(limit * MIB).to_string());
        fixture.write(&format!("cgroup/{group}/memory.current"), &(current * MIB).to_string());
    }
    assert_eq!(memory(&fixture.limited()), (512, 10));
}

/// The files of a container with 256 MiB and one of two CPUs, each with the fields that need it.
const FILES: [(&str, &str, &[&str]); 7] = [
    ("self/cgroup", "0::/\n", &["cpu", "memory"]),
    ("cgroup/memory.max", "268435456\n", &["memory"]),
    ("cgroup/memory.current", "209715200\n", &["memory"]),
    ("cgroup/memory.stat", "inactive_file 104857600\n", &["memory"]),
    ("cgroup/cpu.max", "100000 100000\n", &["cpu"]),
    ("cgroup/cpu.stat", "usage_usec 30000000\n", &["cpu"]),
    ("cgroup/cpuset.cpus.effective", "0-1\n", &["cpu"]),
];

fn container() -> Fixture {
    let fixture = machine();
    FILES.iter().for_each(|(file, text, _)| fixture.write(file, text));
    fixture
}

#[test]
fn a_file_that_becomes_unreadable_makes_its_field_unavailable() {
    for (file, text, fields) in FILES {
        let fixture = container();
        let mut proc = fixture.container();
        let before = proc.read();

        fixture.make_unreadable(file);
        for _ in 0..2 {
            let system = proc.read();
            assert_eq!(missing(&system), fields, "{file}");
            let name = file.rsplit('/').next().unwrap();
            assert!(system.missing().all(|error| error.why().contains(name)), "{system:?}");
        }

        fixture.remove(file);
        fixture.write(file, text);
        assert_eq!(proc.read(), before, "{file}");
    }
}

#[test]
fn a_file_that_is_gone_or_was_never_readable_is_ignored() {
    let limits = |system: System| (memory(&system), system.cpu.unwrap().cores);
    let expected = [
        ((8_192, 6_144), 4),
        ((8_192, 6_144), 1),
        ((256, 256), 1),
        ((256, 56), 1),
        ((256, 156), 2),
        ((256, 156), 2),
        ((256, 156), 1),
    ];
    for ((file, ..), expected) in FILES.into_iter().zip(expected) {
        let fixture = container();
        let mut proc = fixture.container();
        assert_eq!(limits(proc.read()), ((256, 156), 1));

        fixture.make_unreadable(file);
        assert_eq!(limits(fixture.limited()), expected, "{file} was never readable");
        fixture.remove(file);
        assert_eq!(limits(proc.read()), expected, "{file} is gone");
    }
}

#[test]
fn cpu_time_neither_stalls_nor_jumps_when_a_cpu_goes_offline_and_returns() {
    for (file, text, idle) in
        [("cgroup/cpuset.cpus.effective", "0-1", [10, 10, 20]), ("cgroup/cpu.max", "1 1", [10; 3])]
    {
        let fixture = machine();
        fixture.write("self/cgroup", "0::/\n");
        fixture.write("cgroup/cpu.stat", "usage_usec 0\n");
        fixture.write(file, text);
        let mut proc = fixture.container();

        // The first line includes the CPUs that are offline.
        let mut seconds = [1_000; 4];
        let mut idle_after_10_seconds = |online: &[usize]| {
            online.iter().for_each(|number| seconds[*number] += 10);
            let line = |number: &usize| format!("cpu{number} 0 0 0 {}00\n", seconds[*number]);
            let lines: String = online.iter().map(line).collect();
            let all: u32 = seconds.iter().sum();
            fixture.write("stat", &format!("cpu  0 0 0 {all}00\n{lines}"));
            proc.read().cpu.unwrap().idle.as_secs()
        };
        let totals = [&[0, 1, 2, 3][..], &[0, 2, 3], &[0, 1, 2, 3], &[0, 1, 2, 3]]
            .map(&mut idle_after_10_seconds);
        assert_eq!([1, 2, 3].map(|step| totals[step] - totals[step - 1]), idle, "{file}");
    }
}

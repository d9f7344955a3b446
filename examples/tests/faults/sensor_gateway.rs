//! The gateway stores every reading that it has acknowledged, or else exits with an error.

#![allow(unused_imports, reason = "only the example's `main` needs some")]

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::StreamExt;
use futures::future::{join, join_all};
use mtaio_sim::net::{Connection, Link, Net};
use mtaio_sim::{Explore, Sim};

use crate::support::{
    Fault, MILLISECOND, MINUTE, Service, call, elapsed, printed, runtime, simulate, sleep,
};

example!("sensor_gateway");

const API: Service = Service("the API");
const DATABASE: Service = Service("the database");
const PAGER: Service = Service("the pager");

const PORT: u16 = 4_000;
const LIMITS: Limits = Limits { max_devices: 4_000, max_pending: 200 };

/// A reading's device and time.
type Id = (u32, u64);

thread_local! {
    static ACKNOWLEDGED: RefCell<BTreeSet<Id>> = RefCell::default();
    /// The averages that the API has stored.
    static STORED: RefCell<BTreeMap<Id, f64>> = RefCell::default();
    static OFFSET: Cell<i32> = const { Cell::new(0) };
    static LOAD: Cell<f64> = const { Cell::new(0.6) };
    static ALARM_LOG_PANICS: Cell<bool> = const { Cell::new(false) };
    /// If this is set, the stand-ins record nothing, and only count the uploaded rows here.
    static UPLOADED: Cell<Option<usize>> = const { Cell::new(None) };
}

async fn query_offset(device: u32) -> Result<Option<i32>> {
    if UPLOADED.get().is_none() {
        call(DATABASE, device).await?;
    }
    Ok(Some(OFFSET.get()))
}

async fn upload(rows: Vec<Row>) -> Result<f64> {
    if let Some(uploaded) = UPLOADED.get() {
        UPLOADED.set(Some(uploaded + rows.len()));
    } else {
        call(API, elapsed().as_secs()).await?;
        let averages = rows.iter().map(|row| ((row.reading.device, row.reading.time), row.average));
        STORED.with_borrow_mut(|stored| stored.extend(averages));
    }
    Ok(LOAD.get())
}

async fn send_page(alarm: &str) -> Result<()> {
    if UPLOADED.get().is_some() {
        return Ok(());
    }
    call(PAGER, 0_u64).await?;
    _send_page(alarm).await
}

async fn log_alarm(_alarm: &str) -> Result<()> {
    assert!(!ALARM_LOG_PANICS.get(), "on purpose");
    Ok(())
}

async fn send_lines(rt: &impl Network, port: u16) -> Result<()> {
    _send_lines(rt, port).await
}

/// Runs the gateway, and sends it `SIGTERM` when `scenario` returns.
async fn gateway(rt: &Sim, limits: Limits, scenario: impl AsyncFnOnce(&Net)) -> Result<()> {
    let net = Net::new(rt);
    net.set_all_links(Link::new().latency(MILLISECOND));
    let host = net.host("gateway");
    serve(DynRuntime::new(&host), host.listen(PORT)?, limits, scenario(&net)).await
}

struct Device {
    id: u32,
    socket: BufReader<Connection>,
}

impl Device {
    async fn connect(net: &Net, id: u32) -> Self {
        let socket = net.host("devices").dial("gateway", PORT).await.unwrap();
        Self { id, socket: BufReader::with_capacity(64, socket) }
    }

    /// Returns the reply, which is empty if the connection has ended.
    async fn ask(&mut self, line: &str) -> String {
        let mut reply = String::new();
        if self.socket.write_all(line.as_bytes()).await.is_ok() {
            let _ = self.socket.read_line(&mut reply).await;
        }
        reply
    }

    /// Sends a reading until it is acknowledged. Returns `false` if the connection ends first.
    async fn send(&mut self, time: u64, celsius: f64) -> bool {
        loop {
            match self.ask(&format!("{} {time} {celsius}\n", self.id)).await.as_str() {
                "ok\n" => break,
                "retry\n" => sleep(10 * SECOND).await,
                "" => return false,
                other => panic!("unexpected reply {other:?}"),
            }
        }
        ACKNOWLEDGED.with_borrow_mut(|acknowledged| acknowledged.insert((self.id, time)));
        true
    }

    /// Sends `count` readings, which rise by a degree each, and overheat after 83 of them.
    async fn report(mut self, count: u64, period: Duration) {
        for time in 0..count {
            if !self.send(time, time as f64).await {
                return;
            }
            sleep(period).await;
        }
    }
}

/// Lets each of these devices [report](Device::report), in its own task.
async fn report(net: &Net, devices: Range<u32>, count: u64, period: Duration) {
    let tasks = devices.map(|id| {
        let own = net.clone();
        let device = async move { Device::connect(&own, id).await.report(count, period).await };
        net.host("devices").spawn(device).detach_on_drop()
    });
    join_all(tasks).await.into_iter().for_each(Result::unwrap);
}

/// Asserts that each acknowledged reading of a [report] is stored with the right average, and
/// returns their number.
fn assert_all_stored() -> usize {
    let acknowledged = ACKNOWLEDGED.with_borrow(Clone::clone);
    for &(device, time) in &acknowledged {
        let average = (time.saturating_sub(4) + time) as f64 / 2.0;
        let stored = STORED.with_borrow(|stored| stored.get(&(device, time)).copied());
        assert_eq!(stored, Some(average), "device {device} at {time}");
    }
    acknowledged.len()
}

async fn incident(service: Service, fault: Fault, duration: Duration) {
    sleep(MINUTE).await;
    service.start_incident(fault);
    sleep(duration).await;
    service.recover();
}

/// Ten devices report through an incident of 15 minutes.
async fn survives(rt: Sim, service: Service, fault: Fault) {
    let result = gateway(&rt, LIMITS, async |net| {
        join(report(net, 0..10, 150, SECOND), incident(service, fault, 15 * MINUTE)).await;
        sleep(10 * MINUTE).await;
    });
    result.await.unwrap();

    assert_eq!(assert_all_stored(), 1_500);
    assert_eq!(printed("paging: ").len(), 10);
}

#[test]
fn an_outage_of_fifteen_minutes_loses_nothing_and_raises_an_alert() {
    simulate(async |rt| {
        survives(rt, API, Fault::Fail).await;
        assert_eq!(printed("alert: uploads_are_behind ").len(), 2, "it should fire and resolve");
    });
}

#[test]
fn uploads_that_hang_lose_nothing() {
    simulate(|rt| survives(rt, API, Fault::Hang));
}

#[test]
fn throttling_loses_nothing_and_is_obeyed() {
    simulate(async |rt| {
        survives(rt, API, Fault::Throttle(MINUTE)).await;
        let throttled = API.called().len() - API.succeeded().len();
        assert!((10..=16).contains(&throttled), "{throttled} calls were throttled");
    });
}

#[test]
fn a_high_load_slows_the_uploads_down_and_loses_nothing() {
    for (load, seconds) in [(0.6, 0..20), (1.0, 60..120)] {
        simulate(async |rt| {
            LOAD.set(load);
            let result = gateway(&rt, Limits { max_pending: 10, ..LIMITS }, async |net| {
                report(net, 0..10, 100, Duration::ZERO).await;
                sleep(2 * MINUTE).await;
            });
            result.await.unwrap();

            assert_eq!(assert_all_stored(), 1_000);
            let last = API.succeeded().pop().unwrap();
            assert!(seconds.contains(&last), "the uploads took {last} s at a load of {load}");
        });
    }
}

#[test]
fn a_database_that_fails_or_hangs_delays_readings_but_falsifies_none() {
    for fault in [Fault::Fail, Fault::Hang] {
        simulate(async |rt| {
            DATABASE.start_incident(fault);
            survives(rt, DATABASE, fault).await;
            assert_eq!(printed("alert: calibration_fails ").len(), 2, "it should fire and resolve");
        });
    }
}

#[test]
fn three_thousand_devices_can_report_together() {
    simulate(async |rt| {
        API.start_incident(Fault::Delay(100 * MILLISECOND));
        DATABASE.start_incident(Fault::Delay(100 * MILLISECOND));
        let limits = Limits { max_pending: 10_000, ..LIMITS };
        let result = gateway(&rt, limits, async |net| report(net, 0..3_000, 2, SECOND).await);
        result.await.unwrap();

        assert_eq!(assert_all_stored(), 6_000);
        assert!(elapsed() < 5 * SECOND, "it took {:?}", elapsed());
    });
}

#[test]
fn a_flood_is_slowed_down_to_the_uploads_and_locks_out_no_other_device() {
    const LINES: u64 = 4_000;

    simulate(async |rt| {
        API.start_incident(Fault::Delay(5 * SECOND));
        let result = gateway(&rt, LIMITS, async |net| {
            let socket = net.host("flood").dial("gateway", PORT).await.unwrap();
            let lines = String::from_iter((0..LINES).map(|time| format!("0 {time} 20\n")));
            let flood = async {
                (&socket).write_all(lines.as_bytes()).await.unwrap();
                (&socket).close().await.unwrap();
            };
            let count_replies = async {
                let mut replies = BufReader::new(&socket).lines();
                for accepted in 1..=LINES as usize {
                    assert_eq!(replies.next().await.unwrap().unwrap(), "ok");
                    let held = accepted.saturating_sub(STORED.with_borrow(BTreeMap::len));
                    assert!(
                        held <= LIMITS.max_pending + 1_001,
                        "the gateway holds {held} readings"
                    );
                }
            };
            let other = async {
                sleep(SECOND).await;
                let mut device = Device::connect(net, 1).await;
                let sent = timeout(&rt, 11 * SECOND, device.send(0, 0.0)).await;
                assert!(sent.expect("the device should get its turn"));
            };
            futures::join!(flood, count_replies, other);
            sleep(MINUTE).await;
        });
        result.await.unwrap();

        assert_eq!(assert_all_stored(), 1);
        assert_eq!(STORED.with_borrow(BTreeMap::len), LINES as usize + 1);
    });
}

#[test]
fn an_endless_line_ends_only_its_own_connection() {
    simulate(async |rt| {
        let result = gateway(&rt, LIMITS, async |net| {
            let endless = async {
                let mut socket = net.host("endless").dial("gateway", PORT).await.unwrap();
                let mut written = 0;
                while written < 1 << 20 && socket.write_all(&[b'7'; 1_024]).await.is_ok() {
                    written += 1_024;
                    sleep(MILLISECOND).await;
                }
                assert!(written < 100_000, "the gateway has read {written} bytes");
            };
            join(endless, report(net, 0..2, 10, SECOND)).await;
        });
        result.await.unwrap();
        assert_eq!(assert_all_stored(), 20);
    });
}

#[test]
fn invalid_resent_and_cut_off_lines_change_no_average() {
    simulate(async |rt| {
        let result = gateway(&rt, LIMITS, async |net| {
            let mut device = Device::connect(net, 1).await;
            for line in ["\n", "1 0\n", "1 0 NaN\n", "1 0 inf\n", "1 0 -300\n", "x 0 1\n"] {
                assert_eq!(device.ask(line).await, "invalid\n", "{line:?}");
            }
            for time in [0, 1, 1, 2, 1, 3] {
                assert!(device.send(time, time as f64).await);
            }

            device.socket.write_all(b"1 4 2").await.unwrap(); // The rest was "5.5".
            drop(device);
            sleep(SECOND).await;
        });
        result.await.unwrap();

        assert_eq!(assert_all_stored(), 4);
        assert_eq!(STORED.with_borrow(BTreeMap::len), 4);
    });
}

#[test]
fn a_recalibration_applies_to_the_next_reading() {
    simulate(async |rt| {
        let result = gateway(&rt, LIMITS, async |net| {
            let mut device = Device::connect(net, 1).await;
            assert!(device.send(0, 20.0).await);
            OFFSET.set(4_000);
            assert_eq!(device.ask("1 recalibrated\n").await, "ok\n");
            assert!(device.send(1, 20.0).await);
        });
        result.await.unwrap();
        assert_eq!(Vec::from_iter(STORED.take().into_values()), [20.0, 22.0]);
    });
}

#[test]
fn a_handler_that_panics_costs_the_other_no_alarm_and_fails_the_exit() {
    simulate(async |rt| {
        ALARM_LOG_PANICS.set(true);
        let result = gateway(&rt, LIMITS, async |net| report(net, 0..10, 90, SECOND).await);
        let error = format!("{:#}", result.await.unwrap_err());
        assert!(error.contains("alarm log") && error.contains("10 failed"), "{error}");

        assert_eq!(assert_all_stored(), 900);
        assert_eq!(printed("paging: ").len(), 10);
    });
}

#[test]
fn a_page_that_hangs_delays_the_others_and_fails_the_exit() {
    simulate(async |rt| {
        PAGER.hang_once();
        let result = gateway(&rt, LIMITS, async |net| report(net, 0..10, 100, SECOND).await);
        let error = format!("{:#}", result.await.unwrap_err());
        assert!(error.contains("pager") && error.contains("1 failed"), "{error}");

        assert_eq!(assert_all_stored(), 1_000);
        assert_eq!(printed("paging: ").len(), 9);
    });
}

#[test]
fn sigterm_in_a_burst_loses_no_acknowledged_reading_and_no_alarm() {
    simulate(async |rt| {
        API.start_incident(Fault::Delay(200 * MILLISECOND));
        PAGER.start_incident(Fault::Delay(100 * MILLISECOND));
        let limits = Limits { max_pending: 1_000, ..LIMITS };
        let result = gateway(&rt, limits, async |net| {
            let burst = report(net, 0..20, 100_000, Duration::ZERO);
            timeout(&rt, 500 * MILLISECOND, burst).await.unwrap_err();
        });
        result.await.unwrap();
        sleep(SECOND).await; // The last replies are still in flight.

        let stored = assert_all_stored();
        assert!(stored > 2_000, "only {stored} readings were sent, so no buffer was full");
        assert_eq!(printed("paging: ").len(), 20);
    });
}

#[test]
fn sigterm_in_an_outage_is_an_error() {
    // The readings fit into the writer, or else they also fill the buffer before it.
    for (count, cause) in [(10, "100 discarded"), (100, "800 unfinished")] {
        simulate(async |rt| {
            API.start_incident(Fault::Fail);
            let result = gateway(&rt, LIMITS, async |net| report(net, 0..10, count, SECOND).await);
            let error = format!("{:#}", result.await.unwrap_err());
            assert!(error.contains(cause), "{error}");
        });
    }
}

#[test]
fn a_device_that_vanishes_or_falls_silent_frees_its_connection() {
    simulate(async |rt| {
        let result = gateway(&rt, Limits { max_devices: 1, ..LIMITS }, async |net| {
            for (host, limit) in [("vanished", 3 * MINUTE), ("silent", 11 * MINUTE)] {
                let _socket = net.host(host).dial("gateway", PORT).await.unwrap();
                net.partition(["vanished"], ["gateway"]);
                timeout(&rt, limit, report(net, 0..1, 1, SECOND)).await.unwrap();
            }
        });
        result.await.unwrap();
        assert_eq!(assert_all_stored(), 1);
    });
}

/// Runs the gateway for some days, and returns the most memory that was ever in use. Every half
/// hour, ten new devices send three readings each. Some overheat, and some never disconnect.
fn peak_bytes(days: u32) -> u64 {
    let rounds = days * 48;
    let scenario = async |rt: Sim| {
        let limits = Limits { max_devices: 200, ..LIMITS };
        let result = gateway(&rt, limits, async |net| {
            for round in 0..rounds {
                let mut silent = Vec::new();
                for id in round * 10..(round + 1) * 10 {
                    let mut device = Device::connect(net, id).await;
                    for time in 0..3 {
                        let line = format!("{id} {time} {}\n", id % 100);
                        assert_eq!(device.ask(&line).await, "ok\n");
                    }
                    silent.extend((id % 5 == 0).then_some(device));
                }
                rt.sleep(30 * MINUTE).await;
            }
        });
        result.await.unwrap();
    };

    UPLOADED.set(Some(0));
    let explore = Explore::new().max_time((days + 1) * 24 * 60 * MINUTE).max_polls(u64::MAX);
    let measured = allocation_counter::measure(|| {
        explore.run_seed(0, scenario).unwrap_or_else(|failure| panic!("{failure}"));
    });
    assert_eq!(UPLOADED.take(), Some(rounds as usize * 30));
    measured.bytes_max
}

#[test]
fn memory_stays_level_over_a_week_with_changing_devices() {
    let [early, late] = [2, 7].map(peak_bytes);
    assert!(late < early + early / 20, "{early} bytes after two days, and {late} after a week");
}

//! A gateway that combines all eleven patterns. It reads temperatures from TCP connections,
//! calibrates them, keeps a moving average per device, raises alarms, and uploads in batches.
//!
//! A device sends lines of `DEVICE TIME CELSIUS`, or `DEVICE recalibrated`. The gateway replies to
//! each with `ok`, `invalid` or `retry`. A device resends a line until it gets `ok` or `invalid`.
//!
//! **A reading that got `ok` is uploaded, or else the gateway exits with an error.** The same holds
//! for its alarm. That takes two rules: each stage waits for the next one instead of dropping, and
//! a shutdown stops only the source, whose end then flows downstream.
//!
//! ```text
//! connections -> calibration -> stream -> averages -> uploads
//!                                                  -> alarms -> pager, alarm log
//! ```
//!
//! ```text
//! cargo run --example sensor_gateway -- --runtime smol
//! ```

mod common;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::io::BufReader;
use futures::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, StreamExt};
use mtaio::cache::{
    CacheNode, DistributedCache, Eviction, Invalidate, Invalidations, LayeredCache, MemoryNode,
};
use mtaio::error::FlattenErr;
use mtaio::event::{Event, EventStream};
use mtaio::limit::{AdaptiveRateLimiter, Rate};
use mtaio::monitor::{Alert, Monitor, Registry, Rule, Signal};
use mtaio::pipeline::pipeline;
use mtaio::policy::Retry;
use mtaio::queue::{BatchWriter, Overflow};
use mtaio::supervisor::Supervisor;
use mtaio::time::{Step, cascade, timeout};
use mtaio::{
    Accept, CancellationToken, DynRuntime, EventEmitter, Network, ResourceScope, RuntimeExt,
    TaskExecutor, TtlCache,
};
use tracing_subscriber::filter::LevelFilter;

const SECOND: Duration = Duration::from_secs(1);
const MAX_LINE: u64 = 100;
const WINDOW: usize = 5;
const MAX_CELSIUS: f64 = 80.0;

/// The limits on the gateway's memory.
#[derive(Clone, Copy)]
struct Limits {
    /// The connections, and the devices whose windows and offsets are kept.
    max_devices: usize,
    /// The rows that wait for their upload. Beyond that, devices wait, and so do their alarms.
    max_pending: usize,
}

#[derive(Clone, Copy)]
struct Reading {
    device: u32,
    time: u64,
    celsius: f64,
}

struct Recalibrated(u32);

#[derive(Clone, Copy)]
struct Row {
    reading: Reading,
    average: f64,
    /// Whether the average has just risen above [`MAX_CELSIUS`].
    has_overheated: bool,
}

struct Alarm(String);

impl Event for Reading {
    const NAME: &'static str = "reading";
}

impl Event for Recalibrated {
    const NAME: &'static str = "recalibrated";
}

impl Event for Row {
    const NAME: &'static str = "row";
}

impl Event for Alarm {
    const NAME: &'static str = "alarm";
}

#[derive(Debug, thiserror::Error)]
#[error("the API rejected an invalid row")]
struct InvalidRow;

/// Stands in for a connection to a cache server, which reports the keys that change.
fn connect_to_cache(rt: &DynRuntime) -> Result<(Invalidations, impl CacheNode + use<>)> {
    let node = MemoryNode::new(rt, 16 << 20)?;
    Ok((node.invalidations(10_000)?, node))
}

/// Stands in for a query of a device's calibration, in thousandths of a degree.
async fn query_offset(device: u32) -> Result<Option<i32>> {
    Ok((device == 2).then_some(500))
}

/// Stands in for a request that stores rows by device and time, and returns the API's load.
async fn upload(rows: Vec<Row>) -> Result<f64> {
    ensure!(rows.iter().all(|row| row.average.is_finite()), InvalidRow);
    println!("uploading {} rows", rows.len());
    Ok(0.6)
}

/// Stands in for a request to your paging service.
async fn send_page(alarm: &Alarm) -> Result<()> {
    println!("paging: {}", alarm.0);
    Ok(())
}

/// Stands in for an insert into a log of alarms.
async fn log_alarm(_alarm: &Alarm) -> Result<()> {
    Ok(())
}

/// Runs the gateway until `signal` completes or a task fails.
async fn serve(
    rt: DynRuntime,
    listener: impl Accept,
    limits: Limits,
    signal: impl Future<Output = ()>,
) -> Result<()> {
    // The scope closes its resources in reverse order, and fails if one of them has lost anything.
    let scope = ResourceScope::new(&rt).close_within(60 * SECOND)?;
    let gateway = scope.run(async |scope| -> Result<()> {
        let registry = Registry::new();
        let monitor = start_monitor(&rt, &registry)?;
        scope.add_with("monitor", monitor, async |monitor| monitor.shutdown().await);
        let uploads = start_uploads(&rt, limits)?;
        scope.add_with("uploads", uploads.clone(), async |it| it.shutdown(10 * SECOND).await);

        // Each stage has its own emitter, so that it can end after the stage before it.
        let [intake, calibrated, rows] = [(); 3].map(|()| EventEmitter::new());
        calibrate(&rt, scope, limits, &intake, &calibrated).await?;
        let readings = calibrated.of::<Reading>().stream(Overflow::Block(1_000))?;
        raise_alarms(&rt, scope, &rows)?;

        let watched = intake.clone();
        registry.watch("intake", move || watched.stats())?;
        let watched = uploads.clone();
        registry.watch("uploads", move || watched.stats())?;

        // Only the source watches the token.
        let stop = CancellationToken::new();
        let tasks = Supervisor::new(&rt, &stop);
        let connections = TaskExecutor::new(&rt).limit(limits.max_devices)?;
        tasks.try_spawn_once("averages", average(rt.clone(), limits, readings, rows, uploads));
        tasks.try_spawn_once("connections", async move {
            let accepting = accept(&rt, listener, &connections, &intake);
            let result = stop.run_until_cancelled(accepting).await;
            // Devices resend the lines that get no reply, so cutting them off loses nothing.
            let _report = connections.shutdown(Duration::ZERO).await;
            calibrated.close();
            result.unwrap_or(Ok(()))
        });
        Ok(tasks.run_until(signal, 8 * SECOND).await?)
    });
    gateway.await.into_result().flatten_err()
}

async fn accept(
    rt: &DynRuntime,
    listener: impl Accept,
    connections: &TaskExecutor,
    intake: &EventEmitter,
) -> Result<()> {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                let device = read_lines(rt.clone(), socket, intake.clone());
                connections.try_spawn_when_ready("connection", device).await?;
            }
            Err(error) => {
                eprintln!("failed to accept: {error}"); // Such as too many open files.
                rt.sleep(SECOND / 10).await;
            }
        }
    }
}

async fn read_lines(
    rt: DynRuntime,
    socket: impl AsyncRead + AsyncWrite + Unpin,
    intake: EventEmitter,
) -> Result<()> {
    let mut socket = BufReader::with_capacity(1_024, socket);
    loop {
        // The timeouts keep a silent device from holding its connection forever.
        let mut line = Vec::new();
        let mut limited = (&mut socket).take(MAX_LINE);
        if timeout(&rt, 600 * SECOND, limited.read_until(b'\n', &mut line)).await?? == 0 {
            return Ok(());
        }
        ensure!(line.ends_with(b"\n"), "a line is cut off, or longer than {MAX_LINE} bytes");

        let reply = match emit_line(&intake, &line).await {
            Some(true) => "ok\n",
            Some(false) => "retry\n",
            None => "invalid\n",
        };
        timeout(&rt, 600 * SECOND, socket.write_all(reply.as_bytes())).await??;
    }
}

/// Returns whether the line's handlers have succeeded, or `None` if it is invalid.
async fn emit_line(intake: &EventEmitter, line: &[u8]) -> Option<bool> {
    let words: Vec<_> = std::str::from_utf8(line).ok()?.split_whitespace().collect();
    let report = match words[..] {
        [device, "recalibrated"] => intake.emit(Recalibrated(device.parse().ok()?)).await,
        [device, time, celsius] => {
            let celsius = celsius.parse().ok().filter(|it| (-273.15..1_000.0).contains(it))?;
            let reading =
                Reading { device: device.parse().ok()?, time: time.parse().ok()?, celsius };
            intake.emit(reading).await
        }
        _ => return None,
    };
    Some(report.is_ok())
}

/// Adds its device's offset to each reading of `intake`, and emits the result on `calibrated`.
async fn calibrate(
    rt: &DynRuntime,
    scope: &ResourceScope,
    limits: Limits,
    intake: &EventEmitter,
    calibrated: &EventEmitter,
) -> Result<()> {
    let (changes, node) = connect_to_cache(rt)?;
    let shared = DistributedCache::<u32, i32>::builder().namespace("offsets").node("cache", node);
    let offsets = LayeredCache::builder(&shared.default_ttl(3_600 * SECOND).build(rt)?);
    let offsets = offsets.local_capacity(limits.max_devices).invalidations(changes).build()?;
    offsets.invalidate_on(intake, |changed: &Recalibrated| Invalidate::keys([changed.0]));

    let clock = rt.clone();
    let add_offset = async move |reading: Reading| {
        let offset = offset_of(&clock, &offsets, reading.device).await?;
        anyhow::Ok(Reading { celsius: reading.celsius + offset, ..reading })
    };
    let retry = Retry::builder().unless_permanent().build()?;
    let stages = pipeline::<anyhow::Error>().then(add_offset).retry(rt, retry);
    let stages = Arc::new(stages.open(rt).await?);
    scope
        .add_with("calibration", Arc::clone(&stages), async |it| it.shutdown().await.flatten_err());

    let calibrated = calibrated.clone();
    intake.on(async move |reading: &Reading| {
        let reading = stages.process(*reading).await.flatten_err()?;
        ensure!(calibrated.emit(reading).await.is_ok(), "the gateway is stopping");
        Ok(())
    });
    Ok(())
}

async fn offset_of(rt: &DynRuntime, offsets: &LayeredCache<u32, i32>, device: u32) -> Result<f64> {
    // There is no fallback, since a guessed offset would give wrong values.
    let query = cascade(rt, [SECOND, 5 * SECOND], move |_: Step| query_offset(device))?;
    let offset =
        offsets.get_or_load(&device, async || query.await.flatten_err()).await.flatten_err()?;
    Ok(f64::from(offset.unwrap_or(0)) / 1_000.0)
}

/// Reads `readings` to their end, and passes each one on with its device's moving average.
async fn average(
    rt: DynRuntime,
    limits: Limits,
    mut readings: EventStream<Reading>,
    rows: EventEmitter,
    uploads: BatchWriter<Row>,
) -> Result<()> {
    // With a time to live, every window would expire while an outage stalls this loop.
    let windows = TtlCache::builder(limits.max_devices).default_ttl(None);
    let windows = windows.eviction(Eviction::Lru).build(&rt)?;

    while let Some(reading) = readings.next().await {
        let mut window: VecDeque<Row> = windows.remove(&reading.device).unwrap_or_default();
        let row = slide(&mut window, *reading);
        windows.insert(reading.device, window);

        if let Some(row) = row {
            ensure!(rows.emit(row).await.is_ok(), "an alarm was lost");
            uploads.put(row).await.ok().context("the uploads have stopped")?;
        }
    }
    Ok(())
}

/// Adds a reading to a window, newest first. Returns `None` if the device has resent it.
fn slide(window: &mut VecDeque<Row>, reading: Reading) -> Option<Row> {
    if window.iter().any(|row| row.reading.time == reading.time) {
        return None;
    }

    window.truncate(WINDOW - 1);
    let sum = reading.celsius + window.iter().map(|row| row.reading.celsius).sum::<f64>();
    let average = sum / (window.len() + 1) as f64;
    let was_hot = window.front().is_some_and(|row| row.average > MAX_CELSIUS);
    let row = Row { reading, average, has_overheated: average > MAX_CELSIUS && !was_hot };
    window.push_front(row);
    Some(row)
}

fn raise_alarms(rt: &DynRuntime, scope: &ResourceScope, rows: &EventEmitter) -> Result<()> {
    let alarms = EventEmitter::new();
    rows.of::<Row>()
        .filter(|row| row.has_overheated)
        .map(|row| Alarm(format!("device {} is at {:.1} °C", row.reading.device, row.average)))
        .pipe(&alarms);

    // Each handler has its own task and buffer, so one that panics or is slow spares the other.
    let alarms = alarms.of::<Alarm>();
    let buffer = Overflow::Block(10_000);
    let clock = rt.clone();
    let page = async move |alarm: &Alarm| timeout(&clock, 10 * SECOND, send_page(alarm)).await?;
    let pager = alarms.subscribe_buffered(rt, buffer, page)?;
    scope.add_with("pager", pager, async |it| it.shutdown(5 * SECOND).await);

    let clock = rt.clone();
    let log = async move |alarm: &Alarm| timeout(&clock, 10 * SECOND, log_alarm(alarm)).await?;
    let log = alarms.subscribe_buffered(rt, buffer, log)?;
    scope.add_with("alarm log", log, async |it| it.shutdown(5 * SECOND).await);
    Ok(())
}

/// The writer retries through an outage, obeys a `RetryAfter`, and cancels a call that hangs.
fn start_uploads(rt: &DynRuntime, limits: Limits) -> Result<BatchWriter<Row>> {
    let limiter = AdaptiveRateLimiter::<String>::new(rt)
        .initial(Rate::per_second(20)?)?
        .between(Rate::per_second(2)?, Rate::per_second(50)?)?;
    let write = async move |rows: Vec<Row>| {
        limiter.acquire("api").await?;
        limiter.adjust_rate("api", upload(rows).await?)?;
        anyhow::Ok(())
    };

    let writer = BatchWriter::builder(rt, 1_000).name("uploads").max_pending(limits.max_pending);
    Ok(writer.build(write, |error: &anyhow::Error| error.is::<InvalidRow>())?)
}

fn start_monitor(rt: &DynRuntime, registry: &Registry) -> Result<Monitor> {
    let backlog = Signal::value("mtaio_batch_writer_oldest_item_seconds");
    let failures = Signal::increase("mtaio_emitter_failed_total", 300 * SECOND);
    let monitor = Monitor::builder(rt)
        .registry(registry)
        .without_system()
        .interval(60 * SECOND)
        .rule(Rule::above("uploads_are_behind", backlog, 300.0))
        .rule(Rule::above("calibration_fails", failures, 10.0))
        .on_alert(async |alert: &Alert| eprintln!("alert: {} {:?}", alert.name, alert.state));
    Ok(monitor.start()?)
}

/// Stands in for your devices.
async fn send_lines(rt: &impl Network, port: u16) -> Result<()> {
    let mut socket = BufReader::new(rt.dial("127.0.0.1", port).await?);
    for line in ["1 10 21.5", "2 10 79.0", "1 20 warm", "2 recalibrated", "2 20 85.0"] {
        socket.write_all(format!("{line}\n").as_bytes()).await?;
        let mut reply = String::new();
        socket.read_line(&mut reply).await?;
        println!("sent {line:?}: {}", reply.trim());
    }
    Ok(())
}

async fn run(rt: impl Network) -> Result<()> {
    let listener = rt.bind(([127, 0, 0, 1], 0).into())?;
    let port = listener.local_addr()?.port();
    // This buffers an outage of 15 minutes at 500 readings a second.
    let limits = Limits { max_devices: 10_000, max_pending: 450_000 };

    // A service passes its runtime's `shutdown_signal()?` instead.
    let mut sent = Ok(());
    let signal = async { sent = send_lines(&rt, port).await };
    serve(DynRuntime::new(&rt), listener, limits, signal).await?;
    println!("every reading was uploaded");
    sent
}

fn main() -> Result<()> {
    // Failures that the gateway survives are logged as warnings.
    tracing_subscriber::fmt().with_max_level(LevelFilter::WARN).with_writer(std::io::stderr).init();
    common::block_on_network(run)
}

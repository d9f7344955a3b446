//! A gateway that combines all eleven patterns. It reads temperatures from TCP connections,
//! calibrates them, keeps a moving average per device, raises alarms, and uploads in batches.
//!
//! A device sends lines of `DEVICE TIME CELSIUS`, or `DEVICE recalibrated`. The gateway replies to
//! each with `ok`, `invalid` or `retry`. A device resends a line until it gets `ok` or `invalid`.
//!
//! **A reading that got `ok` is uploaded, or else the gateway exits with an error.** The same holds
//! for its alarm. That takes two rules: each stage waits for the next one instead of dropping, and
//! a shutdown stops the stages in the order in which a reading passes them.
//!
//! ```text
//! cargo run --example sensor_gateway -- --runtime smol
//! ```

mod common;

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use mtaio::batch::BatchWriter;
use mtaio::cache::{DistributedCache, Eviction, Invalidate, LayeredCache, MemoryNode, TtlCache};
use mtaio::error::FlattenErr;
use mtaio::limit::{AdaptiveRateLimiter, Rate};
use mtaio::monitor::{Alert, Monitor, Registry, Rule, Signal};
use mtaio::pipeline::pipeline;
use mtaio::policy::Retry;
use mtaio::queue::Overflow;
use mtaio::time::{Step, cascade, timeout};
use mtaio::{Accept, DynRuntime, EventEmitter, Network, ResourceScope, RuntimeExt, TaskExecutor};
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

/// The state that the stages share.
#[derive(Clone)]
struct Gateway {
    rt: DynRuntime,
    limits: Limits,
    /// The lines that devices have sent.
    intake: EventEmitter,
    results: EventEmitter,
    uploads: BatchWriter<Row>,
}

#[derive(Clone, Copy)]
struct Reading {
    device: u32,
    time: u64,
    celsius: f64,
}

#[derive(Clone, Copy)]
struct Row {
    reading: Reading,
    average: f64,
    /// Whether the average has just risen above [`MAX_CELSIUS`].
    has_overheated: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("the API rejected an invalid row")]
struct InvalidRow;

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
async fn send_page(alarm: &str) -> Result<()> {
    println!("paging: {alarm}");
    Ok(())
}

/// Stands in for an insert into a log of alarms.
async fn log_alarm(_alarm: &str) -> Result<()> {
    Ok(())
}

/// Runs the gateway until `signal` completes or a task fails.
async fn serve(
    rt: DynRuntime,
    listener: impl Accept,
    limits: Limits,
    signal: impl Future<Output = ()>,
) -> Result<()> {
    let uploads = start_uploads(&rt, limits)?;
    let [intake, results] = [(); 2].map(|()| EventEmitter::new());
    let gateway = Gateway { rt, limits, intake, results, uploads };

    // The scope stops its entries in reverse order, and fails if one of them has lost anything.
    let service = ResourceScope::new(&gateway.rt).run(async |scope| -> Result<()> {
        scope.add("monitor", start_monitor(gateway.clone())?);
        scope.add("uploads", gateway.uploads.clone());
        raise_alarms(&gateway, scope)?;
        average(gateway.clone(), scope)?;
        calibrate(gateway.clone(), scope).await?;

        let connections = TaskExecutor::new(&gateway.rt).limit(limits.max_devices)?;
        scope.add_task("connections", async move |stop| {
            let result = stop.run_until_cancelled(accept(gateway, listener, &connections)).await;
            // Devices resend the lines that get no reply, so cutting them off loses nothing.
            let _report = connections.shutdown(Duration::ZERO).await;
            result.unwrap_or(Ok(()))
        });
        scope.serve_until(signal, 25 * SECOND).await;
        Ok(())
    });
    service.await.into_result().flatten_err()
}

async fn accept(gateway: Gateway, listener: impl Accept, connections: &TaskExecutor) -> Result<()> {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                let device = read_lines(gateway.clone(), socket);
                connections.try_spawn_when_ready("connection", device).await?;
            }
            Err(error) => {
                eprintln!("failed to accept: {error}"); // Such as too many open files.
                gateway.rt.sleep(SECOND / 10).await;
            }
        }
    }
}

async fn read_lines(gateway: Gateway, socket: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
    let Gateway { rt, intake, .. } = gateway;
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
        [id, "recalibrated"] => intake.emit_named("recalibrated", id.parse::<u32>().ok()?).await,
        [id, time, celsius] => {
            let celsius = celsius.parse().ok().filter(|it| (-273.15..1_000.0).contains(it))?;
            let reading = Reading { device: id.parse().ok()?, time: time.parse().ok()?, celsius };
            intake.emit_named("reading", reading).await
        }
        _ => return None,
    };
    Some(report.is_ok())
}

/// Adds its device's offset to each reading.
async fn calibrate(gateway: Gateway, scope: &ResourceScope) -> Result<()> {
    let Gateway { rt, limits, intake, results, .. } = gateway;
    let node = MemoryNode::new(&rt, 16 << 20)?; // Or your connection to Redis.
    let changes = node.invalidations(10_000)?;
    let shared = DistributedCache::<u32, i32>::builder().namespace("offsets").node("cache", node);
    let offsets = LayeredCache::builder(&shared.default_ttl(3_600 * SECOND).build(&rt)?);
    let offsets = offsets.local_capacity(limits.max_devices).invalidations(changes).build()?;
    offsets.invalidate_on(intake.named("recalibrated"), |id: &u32| Invalidate::keys([*id]));
    scope.add("offsets", offsets.clone());

    let clock = rt.clone();
    let add_offset = async move |reading @ Reading { device, .. }: Reading| {
        // There is no fallback, since a guessed offset would give wrong values.
        let query = cascade(&clock, [SECOND, 5 * SECOND], move |_: Step| query_offset(device))?;
        let offset = offsets.get_or_load(&device, async || query.await.flatten_err()).await;
        let offset = f64::from(offset.flatten_err()?.unwrap_or(0)) / 1_000.0;
        anyhow::Ok(Reading { celsius: reading.celsius + offset, ..reading })
    };
    let retry = Retry::builder().unless_permanent().build()?;
    let stages = pipeline::<anyhow::Error>().then(add_offset).retry(&rt, retry).open(&rt).await?;
    scope.add("calibration", stages.clone());

    intake.named("reading").on(async move |reading: &Reading| {
        let reading = stages.process(*reading).await.flatten_err()?;
        let report = results.emit_named("calibrated", reading).await;
        ensure!(report.is_ok() && report.ran > 0, "the gateway is stopping");
        Ok(())
    });
    Ok(())
}

/// Passes each calibrated reading on with its device's moving average.
fn average(gateway: Gateway, scope: &ResourceScope) -> Result<()> {
    let Gateway { rt, limits, results, uploads, .. } = gateway;
    // With a time to live, every window would expire while an outage stalls the handler.
    let windows = TtlCache::builder(limits.max_devices).default_ttl(None);
    let windows = windows.eviction(Eviction::Lru).build(&rt)?;

    let readings = results.named("calibrated");
    let pass_on = async move |reading: &Reading| {
        let mut window: VecDeque<Row> = windows.remove(&reading.device).unwrap_or_default();
        let row = slide(&mut window, *reading);
        windows.insert(reading.device, window);

        let Some(row) = row else { return Ok(()) };
        ensure!(results.emit_named("row", row).await.is_ok(), "an alarm was lost");
        uploads.put(row).await.ok().context("the uploads have stopped")
    };
    scope.add("averages", readings.subscribe_buffered(&rt, Overflow::Block(1_000), pass_on)?);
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

fn raise_alarms(Gateway { rt, results, .. }: &Gateway, scope: &ResourceScope) -> Result<()> {
    let rows = results.named::<Row>("row").filter(|row| row.has_overheated);
    let alarms =
        rows.map_value(|it| format!("device {} is at {:.1} °C", it.reading.device, it.average));

    // Each handler has its own task and buffer, so one that panics or is slow spares the other.
    let clock = rt.clone();
    let page = async move |alarm: &String| timeout(&clock, 10 * SECOND, send_page(alarm)).await?;
    scope.add("pager", alarms.subscribe_buffered(rt, Overflow::Block(10_000), page)?);

    let clock = rt.clone();
    let log = async move |alarm: &String| timeout(&clock, 10 * SECOND, log_alarm(alarm)).await?;
    scope.add("alarm log", alarms.subscribe_buffered(rt, Overflow::Block(10_000), log)?);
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

fn start_monitor(Gateway { rt, intake, uploads, .. }: Gateway) -> Result<Monitor> {
    let registry = Registry::new();
    registry.watch("intake", move || intake.stats())?;
    registry.watch("uploads", move || uploads.stats())?;

    let backlog = Signal::value("mtaio_batch_writer_oldest_item_seconds");
    let failures = Signal::increase("mtaio_emitter_failed_total", 300 * SECOND);
    let monitor = Monitor::builder(&rt)
        .registry(&registry)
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

//! The gateway in a process of its own, with real sockets and a real `SIGTERM`.

#![allow(unused_imports, reason = "only the example's `main` needs some")]

use std::collections::BTreeSet;
use std::io::{BufRead, Write};
use std::net::TcpStream;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::{env, future, process, thread};

use mtaio::{DynNetwork, RetryAfter};
use mtaio_test::process::{Process, this_binary, wait_until};

example!("sensor_gateway");

/// Set in the gateway's process.
const RUNTIME: &str = "MTAIO_GATEWAY_RUNTIME";
const DEVICES: u32 = 4;
/// By then, each device has overheated.
const MIN_READINGS: u64 = 100;

static CHILD: OnceLock<(DynRuntime, Api)> = OnceLock::new();
static IS_SIGNALLED: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy)]
enum Api {
    Slow,
    DownUntilTheSignal,
    Throttles,
    Hangs,
}

async fn query_offset(_device: u32) -> Result<Option<i32>> {
    Ok(None)
}

async fn upload(rows: Vec<Row>) -> Result<f64> {
    let (rt, api) = CHILD.get().unwrap();
    match api {
        Api::Slow => rt.sleep(SECOND / 5).await,
        Api::DownUntilTheSignal => ensure!(IS_SIGNALLED.load(Ordering::SeqCst), "the API is down"),
        Api::Throttles => return Err(RetryAfter::new(600 * SECOND, "429").into()),
        Api::Hangs => future::pending().await,
    }
    for Row { reading, .. } in rows {
        std::println!("stored {} {}", reading.device, reading.time);
    }
    Ok(0.6)
}

async fn send_page(alarm: &str) -> Result<()> {
    std::println!("paging: {alarm}");
    Ok(())
}

async fn log_alarm(alarm: &str) -> Result<()> {
    _log_alarm(alarm).await
}

async fn send_lines(rt: &impl Network, port: u16) -> Result<()> {
    _send_lines(rt, port).await
}

async fn child(rt: DynNetwork, api: Api, signal: impl Future<Output = ()>) -> Result<()> {
    CHILD.get_or_init(|| (DynRuntime::new(&rt), api));
    let listener = rt.bind(([127, 0, 0, 1], 0).into())?;
    std::println!("\nlistening on {}", listener.local_addr()?);

    let signal = async {
        signal.await;
        IS_SIGNALLED.store(true, Ordering::SeqCst);
    };
    let limits = Limits { max_devices: 10, max_pending: 2_000 };
    serve(DynRuntime::new(&rt), listener, limits, signal).await
}

fn run_child(runtime: &str, api: Api) -> ! {
    let result = if runtime == "tokio" {
        let signal = mtaio_tokio::shutdown_signal().unwrap();
        mtaio_tokio::block_on(|rt| child(DynNetwork::new(&rt), api, signal)).unwrap()
    } else {
        let signal = mtaio_smol::shutdown_signal().unwrap();
        mtaio_smol::block_on(|rt| child(DynNetwork::new(&rt), api, signal)).unwrap()
    };
    if let Err(error) = &result {
        std::println!("error: {error:#}");
    }
    process::exit(result.is_err().into())
}

/// Sends readings until the connection ends, and counts those that are acknowledged.
fn report(address: &str, device: u32, acknowledged: &AtomicU64) {
    let mut socket = std::io::BufReader::new(TcpStream::connect(address).unwrap());
    for time in 0_u64.. {
        let line = format!("{device} {time} {}\n", time.min(100));
        let mut reply = String::new();
        let sent = socket.get_mut().write_all(line.as_bytes());
        if sent.and_then(|()| socket.read_line(&mut reply)).is_err() || reply != "ok\n" {
            return;
        }
        acknowledged.fetch_add(1, Ordering::SeqCst);
    }
}

struct Exit {
    is_success: bool,
    output: String,
    /// The readings that were acknowledged, but not stored.
    lost: usize,
}

/// Runs the gateway on each runtime, and sends it `SIGTERM` while devices report.
fn terminate_in_a_burst(test: &str, api: Api, check: impl Fn(Exit) + Sync) {
    if let Ok(runtime) = env::var(RUNTIME) {
        run_child(&runtime, api);
    }
    thread::scope(|threads| {
        for runtime in ["tokio", "smol"] {
            let check = &check;
            threads.spawn(move || check(terminate(test, runtime)));
        }
    });
}

fn terminate(test: &str, runtime: &str) -> Exit {
    let mut gateway =
        Process::spawn(this_binary().args([test, "--nocapture"]).env(RUNTIME, runtime));
    gateway.wait_for_output("listening on ");
    let output = gateway.output();
    let address = output.lines().find_map(|line| line.strip_prefix("listening on ")).unwrap();

    let counts = Vec::from_iter((0..DEVICES).map(|_| AtomicU64::new(0)));
    let status = thread::scope(|threads| {
        for (device, count) in (0..).zip(&counts) {
            threads.spawn(move || report(address, device, count));
        }
        let has_reported = |count: &AtomicU64| count.load(Ordering::SeqCst) >= MIN_READINGS;
        wait_until("each device has reported", || counts.iter().all(has_reported));
        gateway.stop("TERM")
    });

    let output = gateway.output();
    let stored = BTreeSet::from_iter(output.lines());
    let acknowledged = counts.into_iter().enumerate().flat_map(|(device, count)| {
        (0..count.into_inner()).map(move |time| format!("stored {device} {time}"))
    });
    let lost = acknowledged.filter(|line| !stored.contains(line.as_str())).count();
    let lines = output.lines().filter(|line| !line.starts_with("stored "));
    Exit { is_success: status.success(), output: Vec::from_iter(lines).join("\n"), lost }
}

fn assert_nothing_is_lost(Exit { is_success, output, lost }: Exit) {
    assert!(is_success && lost == 0, "{lost} readings were lost: {output}");
    assert_eq!(output.matches("paging: ").count(), DEVICES as usize, "{output}");
}

/// The error may also count a reading whose reply was cut off, one for each device.
fn assert_the_loss_is_reported(Exit { is_success, output, lost }: Exit) {
    let words = Vec::from_iter(output.split_whitespace());
    let count = |what: &str| {
        let pair = words.windows(2).find(|pair| pair[1].starts_with(what));
        pair.map_or(0, |pair| pair[0].parse::<usize>().unwrap())
    };
    let reported = count("discarded") + count("unfinished");
    let expected = lost..=lost + DEVICES as usize;
    assert!(!is_success && expected.contains(&reported), "{lost} readings were lost: {output}");
}

#[test]
fn a_real_sigterm_in_a_burst_loses_nothing() {
    let test = "a_real_sigterm_in_a_burst_loses_nothing";
    terminate_in_a_burst(test, Api::Slow, assert_nothing_is_lost);
}

#[test]
fn a_real_sigterm_at_the_end_of_an_outage_loses_nothing() {
    let test = "a_real_sigterm_at_the_end_of_an_outage_loses_nothing";
    terminate_in_a_burst(test, Api::DownUntilTheSignal, assert_nothing_is_lost);
}

#[test]
fn a_real_sigterm_while_throttled_fails_with_the_number_of_lost_readings() {
    let test = "a_real_sigterm_while_throttled_fails_with_the_number_of_lost_readings";
    terminate_in_a_burst(test, Api::Throttles, assert_the_loss_is_reported);
}

#[test]
fn a_real_sigterm_in_a_hang_fails_with_the_number_of_lost_readings() {
    let test = "a_real_sigterm_in_a_hang_fails_with_the_number_of_lost_readings";
    terminate_in_a_burst(test, Api::Hangs, assert_the_loss_is_reported);
}

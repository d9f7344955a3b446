//! Compares a pipeline on NATS JetStream with plain async-nats loops. Needs Linux and `nats-server`.
//!
//! Each run is a child process, so that it has its own CPU time and peak memory.

#![allow(clippy::disallowed_methods, reason = "it measures real time")]

mod consumers;
#[path = "../../growth/src/cpu.rs"]
mod cpu;
#[path = "../../../examples/nats_consumer/src/nats.rs"]
mod nats;

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use async_nats::jetstream::consumer::pull;
use async_nats::jetstream::{self, stream};
use futures_util::TryStreamExt;
use mtaio_test::TempDir;
use mtaio_test::process::{Process, free_ports};

use crate::nats::Nats;

const CONSUMERS: [&str; 3] = ["pipeline", "fetch loop", "prefetching loop"];
const BACKLOGS: [u64; 2] = [20_000, 200_000];
const ROUNDS: usize = 5;
const LEASE: Duration = Duration::from_secs(30);
const STREAM: &str = "bench";

struct Sample {
    cpu_micros: f64,
    rate: f64,
    peak_mib: f64,
}

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match &arguments[..] {
        [] => compare(),
        [consumer, url, messages] => consume(consumer, url, messages.parse()?),
        _ => bail!("usage: mtaio-bench-nats"),
    }
}

fn compare() -> Result<()> {
    println!(
        "| backlog | consumer | CPU per message | pipeline's CPU ÷ this | messages/s | peak memory |"
    );
    println!("| --- | --- | --- | --- | --- | --- |");
    for backlog in BACKLOGS {
        let folder = TempDir::new();
        let (_server, url) = start_server(&folder);
        fill(&url, backlog)?;

        let round = |_| CONSUMERS.iter().map(|consumer| sample(consumer, &url, backlog)).collect();
        let rounds: Vec<Vec<Sample>> = (0..ROUNDS).map(round).collect::<Result<_>>()?;

        for (at, consumer) in CONSUMERS.iter().enumerate() {
            let cpu = median(&rounds, |round| round[at].cpu_micros);
            let ratio = median(&rounds, |round| round[0].cpu_micros / round[at].cpu_micros);
            let rate = median(&rounds, |round| round[at].rate);
            let peak = median(&rounds, |round| round[at].peak_mib);
            println!(
                "| {backlog} | {consumer} | {cpu:.1} µs | {ratio:.2} | {rate:.0} | {peak:.1} MiB |"
            );
        }
    }
    Ok(())
}

fn start_server(folder: &TempDir) -> (Process, String) {
    let [port] = free_ports();
    let mut command = Command::new("nats-server");
    command.args(["--jetstream", "--addr", "127.0.0.1", "--port", &port.to_string()]);

    let mut server = Process::spawn(command.arg("--store_dir").arg(folder.join("data")));
    server.wait_for_output("Server is ready");
    (server, format!("nats://127.0.0.1:{port}"))
}

/// Creates a stream that keeps its messages, so that every run reads the same ones.
#[tokio::main]
async fn fill(url: &str, messages: u64) -> Result<()> {
    let jetstream = &jetstream::new(async_nats::connect(url).await?);
    let storage = stream::StorageType::Memory;
    jetstream
        .create_stream(stream::Config { name: STREAM.into(), storage, ..Default::default() })
        .await?;

    let publish = |_| async move {
        jetstream.publish(STREAM, vec![b'x'; 256].into()).await?.await?;
        Ok(())
    };
    futures_util::stream::iter((0..messages).map(Ok)).try_for_each_concurrent(500, publish).await
}

fn sample(consumer: &str, url: &str, messages: u64) -> Result<Sample> {
    let mut child = Command::new(env::current_exe()?);
    let output =
        child.args([consumer, url, &messages.to_string()]).stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "the {consumer} failed");

    let output = String::from_utf8(output.stdout)?;
    let numbers: Vec<f64> = output.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    let [cpu_micros, rate, peak_mib] = numbers[..] else { bail!("expected 3 numbers: {output}") };
    Ok(Sample { cpu_micros, rate, peak_mib })
}

/// Consumes the whole stream, and prints the fields of a `Sample`.
#[tokio::main]
async fn consume(name: &str, url: &str, messages: u64) -> Result<()> {
    let stream = jetstream::new(async_nats::connect(url).await?).get_stream(STREAM).await?;
    let config =
        pull::Config { durable_name: Some("run".into()), ack_wait: LEASE, ..Default::default() };
    let nats = Nats::new(stream.create_consumer(config).await?, "dead");

    let start = Instant::now();
    let cpu_at_start = cpu::cpu_nanos();
    match name {
        "pipeline" => consumers::with_pipeline(nats, messages).await?,
        "fetch loop" => consumers::with_fetch(nats, messages).await?,
        "prefetching loop" => consumers::with_prefetch(nats, messages).await?,
        _ => bail!("unknown consumer {name:?}, expected one of {CONSUMERS:?}"),
    }
    let cpu_micros = (cpu::cpu_nanos() - cpu_at_start) / 1e3 / messages as f64;
    let rate = messages as f64 / start.elapsed().as_secs_f64();

    let info = stream.consumer_info("run").await?;
    let is_exact = info.delivered.consumer_sequence == messages && info.num_ack_pending == 0;
    ensure!(is_exact, "each message should be delivered once and acknowledged: {info:?}");
    stream.delete_consumer("run").await?;

    println!("{cpu_micros} {rate} {}", peak_mib()?);
    Ok(())
}

fn peak_mib() -> Result<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    Ok(peak.context("/proc/self/status has no VmHWM")?.trim().parse::<f64>()? / 1024.0)
}

fn median(rounds: &[Vec<Sample>], value: impl Fn(&[Sample]) -> f64) -> f64 {
    let mut values: Vec<f64> = rounds.iter().map(|round| value(round)).collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

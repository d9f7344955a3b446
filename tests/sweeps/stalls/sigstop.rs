//! Real processes under `SIGSTOP`, for the `stalls` stage.
//!
//! Each test starts itself again as a child process, which runs the component.

#![allow(clippy::disallowed_methods, reason = "real processes run in real time")]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use std::{env, thread};

use axum::Router;
use mtaio::lease::Lease;
use mtaio::limit::Rate;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, RuntimeExt};
use mtaio_redis::RedisNode;
use mtaio_redis::limit::{SharedConcurrencyLimiter, SharedRateLimiter};
use mtaio_test::ms;
use mtaio_test::process::{Process, this_binary};
use mtaio_test::redis::Server as Redis;
use mtaio_tokio::Tokio;

/// Set in a child process, to the URL of Redis or the address to listen on.
const ADDRESS: &str = "MTAIO_TEST_STOPPED";

/// Starts `test` in a child process.
fn start_child(test: &str, address: &str) -> Process {
    let (_binary, module) = module_path!().split_once("::").unwrap();
    let test = format!("{module}::{test}");
    let arguments = ["--exact", &test, "--ignored", "--nocapture"];
    Process::spawn(this_binary().args(arguments).env(ADDRESS, address))
}

/// In a child process, runs `program` until the process is killed.
fn run_if_child(program: impl AsyncFnOnce(Tokio, String) -> anyhow::Result<()>) {
    let Ok(address) = env::var(ADDRESS) else { return };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let result = runtime.block_on(async { program(Tokio::current()?, address).await });
    panic!("the child should run until it is killed: {result:?}");
}

/// Waits until the child has printed `count` reports, and returns the last of them.
fn wait_for_report(child: &mut Process, count: usize) -> String {
    child.run_until("it reports", |child| reports(child).len() >= count);
    reports(child).swap_remove(count - 1)
}

fn reports(child: &Process) -> Vec<String> {
    let output = child.output();
    output.lines().filter_map(|line| Some(line.split_once("report: ")?.1.to_owned())).collect()
}

async fn call_limiters(rt: Tokio, url: String) -> anyhow::Result<()> {
    let node = RedisNode::builder(url.parse()?).connect(&rt)?;
    let rate = SharedRateLimiter::builder(&node, "calls", Rate::per_second(50)?, 1).build(&rt)?;
    let permits = SharedConcurrencyLimiter::builder(&node, "exports", 100).build(&rt)?;

    loop {
        let results = futures::join!(rate.acquire(), permits.acquire());
        drop(results);
        println!("report: {} and {} failed calls", rate.stats().failed, permits.stats().failed);
        // Long enough for the unused permit to be returned, so that each round calls Redis.
        rt.sleep(ms(30)).await;
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_stall_of_700_ms_starts_no_outage_of_busy_limiters() {
    run_if_child(call_limiters);
    let redis = Redis::start();

    for _attempt in 0..10 {
        let test = "a_stall_of_700_ms_starts_no_outage_of_busy_limiters";
        let mut child = start_child(test, &redis.url());
        wait_for_report(&mut child, 3);

        // Hold back the replies briefly, so that calls are in flight when the child stops.
        let paused = Instant::now();
        redis.pause();
        thread::sleep(ms(100));
        child.signal("STOP");
        redis.resume();
        if paused.elapsed() > ms(400) {
            // This machine was so slow that the calls may really have timed out.
            continue;
        }

        thread::sleep(ms(700));
        let before = reports(&child).len();
        child.signal("CONT");
        assert_eq!(wait_for_report(&mut child, before + 3), "0 and 0 failed calls");
        return;
    }
    panic!("the machine should stop the child before its calls time out");
}

async fn serve(rt: Tokio, address: String) -> anyhow::Result<()> {
    let builder = mtaio_hyper::Server::builder().idle_timeout(Duration::from_secs(3));
    let server = builder.bind(&rt, &address)?;
    println!("report: {}", server.local_addr());
    server.serve(Router::new(), &CancellationToken::new()).await?;
    Ok(())
}

#[test]
#[ignore = "stops a process for seconds"]
fn a_server_that_is_frozen_past_its_idle_timeout_serves_the_waiting_request() {
    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: api\r\n\r\n";

    run_if_child(serve);
    let test = "a_server_that_is_frozen_past_its_idle_timeout_serves_the_waiting_request";
    let mut child = start_child(test, "127.0.0.1:0");
    let mut client = TcpStream::connect(wait_for_report(&mut child, 1)).unwrap();
    client.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
    let expect_response = |client: &mut TcpStream| {
        let mut response = [0; 1024];
        let read = client.read(&mut response);
        assert!(response.starts_with(b"HTTP/1.1 404"), "expected a response: {read:?}");
    };

    client.write_all(REQUEST).unwrap();
    expect_response(&mut client);
    thread::sleep(ms(200));

    child.signal("STOP");
    thread::sleep(Duration::from_secs(4));
    client.write_all(REQUEST).unwrap();
    child.signal("CONT");
    expect_response(&mut client);
}

async fn lead(rt: Tokio, url: String) -> anyhow::Result<()> {
    let node = RedisNode::builder(url.parse()?).connect(&rt)?;
    let leader = Lease::builder(&node, "invoices").build(&rt)?;
    let job = async |fence| {
        println!("report: {fence}");
        std::future::pending::<anyhow::Result<()>>().await
    };

    let stop = CancellationToken::new();
    let tasks = Supervisor::new(&rt, &stop);
    tasks.try_spawn("invoices", leader.leading(&stop, job));
    std::future::pending().await
}

#[test]
#[ignore = "needs redis-server"]
fn a_leader_leads_again_soon_after_a_stall_of_12_s() {
    run_if_child(lead);
    let redis = Redis::start();
    let mut child = start_child("a_leader_leads_again_soon_after_a_stall_of_12_s", &redis.url());
    let first: u64 = wait_for_report(&mut child, 1).parse().unwrap();

    child.signal("STOP");
    thread::sleep(Duration::from_secs(12));

    // Delay the reply to the late renewal, as a network does. An immediate one saves the lease.
    redis.pause();
    child.signal("CONT");
    let resumed = Instant::now();
    thread::sleep(ms(200));
    redis.resume();

    // An unused lease would take 10 s to expire. The simulated tests check the exact bound.
    let second: u64 = wait_for_report(&mut child, 2).parse().unwrap();
    assert!(resumed.elapsed() < Duration::from_secs(5), "it took {:?}", resumed.elapsed());
    assert!(second > first);
}

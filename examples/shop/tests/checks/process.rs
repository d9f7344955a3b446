//! The real programs, with a file and signals.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, ExitStatus};

use mtaio_test::TempDir;
use mtaio_test::process::Process;

use crate::common::post;
use crate::{flood, order, with_status};

fn shop(folder: &Path, vendor_url: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_shop"));
    command.current_dir(folder).env("VENDOR_URL", vendor_url).env("ADMIN_PASSWORD", "secret");
    command.env("LISTEN", "127.0.0.1:0").env("ADMIN_LISTEN", "127.0.0.1:0");
    command
}

/// Returns the process and its URL.
fn start(command: &mut Command) -> (Process, String) {
    let mut process = Process::spawn(command.env_remove("RUST_LOG"));
    process.wait_for_output("listening on ");

    let output = process.output();
    let address = output.split_once("listening on ").unwrap().1.split_whitespace().next().unwrap();
    (process, format!("http://{address}"))
}

/// Floods the shop while its vendor hangs, stops it, and checks that the next process ships the
/// accepted orders.
fn flood_and_restart(signal: &str) -> ExitStatus {
    let folder = TempDir::new();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_url = format!("http://{}", silent.local_addr().unwrap());
    let (mut first, url) = start(&mut shop(&folder, &silent_url));

    let url = format!("{url}/orders");
    let accepted = mtaio_tokio::block_on(async |rt| {
        let mut accepted = with_status(&flood(&rt, &url, 300).await, 202);
        // On a busy machine, the whole flood can time out.
        while !matches!(post(&rt, &url, &order("last", "tea", 1)).await.unwrap(), 202 | 409) {}
        accepted.push("last".to_owned());
        accepted
    });
    let accepted = accepted.unwrap();
    let exit = first.stop(signal);

    let (mut vendor, url) =
        start(Command::new(env!("CARGO_BIN_EXE_fake_vendor")).arg("127.0.0.1:0"));
    let _second = start(&mut shop(&folder, &url));
    vendor.run_until("all accepted orders are shipped", |vendor| {
        let output = vendor.output();
        accepted.iter().all(|id| output.contains(&format!("\"{id}\"")))
    });
    exit
}

#[test]
fn accepted_orders_survive_sigterm() {
    assert_eq!(flood_and_restart("TERM").code(), Some(0));
}

#[test]
fn accepted_orders_survive_sigkill() {
    assert_eq!(flood_and_restart("KILL").code(), None);
}

#[test]
fn a_bad_setting_stops_the_startup() {
    let folder = TempDir::new();
    let vendor = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = vendor.local_addr().unwrap().to_string();
    let url = format!("http://{address}");

    for (command, expected) in [
        (&mut shop(&folder, &address), "invalid vendor URL"),
        (shop(&folder, &url).env_remove("VENDOR_URL"), "VENDOR_URL"),
        (shop(&folder, &url).env_remove("ADMIN_PASSWORD"), "ADMIN_PASSWORD"),
        (shop(&folder, &url).env("ADMIN_PASSWORD", ""), "password"),
    ] {
        let output = command.output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && errors.contains(expected), "{errors}");
    }
}

//! A client whose servers and policy come from one file.

#![allow(dead_code, reason = "`main` reads a fixed path")]

use std::fs;

use mtaio_test::TempDir;
use tokio::time::sleep;

use super::{rt, timed};
use crate::support::{Fault, SECOND, Service, finish};

recipe!("examples/recipes/settings_own_keys.rs");

const SUPPLIER: Service = Service("supplier");

fn contents(servers: &str, timeout: &str) -> String {
    let policies = format!(r#"{{ "prices": {{ "timeout": "{timeout}" }} }}"#);
    format!(r#"{{ "servers": {servers}, "policies": {policies} }}"#)
}

fn open(path: &Path) -> Arc<Client> {
    fs::write(path, contents(r#"["a"]"#, "2s")).unwrap();
    client(&rt(), path).unwrap()
}

/// Writes the file, and waits for the next check.
async fn edit(path: &Path, contents: String) {
    fs::write(path, contents).unwrap();
    sleep(6 * SECOND).await;
}

/// Returns the server that has served the call.
async fn call(client: &Client) -> anyhow::Result<String> {
    let request = async |server: Arc<String>, _| SUPPLIER.call(0).await.map(|()| server);
    Ok(finish(client.servers.run(&client.policy, request)).await.flatten_err()?.to_string())
}

async fn assert_uses(client: &Client, server: &str, timeout: Duration) {
    assert_eq!(call(client).await.unwrap(), server);

    SUPPLIER.hang_once();
    assert_eq!(timed(client.policy.run_once(|_| SUPPLIER.call(0))).await.1, timeout);
}

#[tokio::test(start_paused = true)]
async fn each_edit_replaces_the_servers_and_the_policys_settings() {
    let folder = TempDir::new();
    let path = folder.join("service.json");
    let client = open(&path);
    assert_uses(&client, "a", 2 * SECOND).await;

    edit(&path, contents(r#"["b", "a"]"#, "3s")).await;
    assert_uses(&client, "b", 3 * SECOND).await;
    edit(&path, contents(r#"["c"]"#, "3s")).await;
    assert_uses(&client, "c", 3 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn an_invalid_file_changes_neither_and_the_next_edit_applies() {
    let folder = TempDir::new();
    let path = folder.join("service.json");
    let client = open(&path);

    for invalid in [
        contents("[]", "3s"),
        contents(r#"["b"]"#, "soon"),
        contents(r#"["b"], "severs": []"#, "3s"),
        // The parser accepts this file, but the policy rejects it.
        r#"{ "servers": ["b"] }"#.to_owned(),
    ] {
        edit(&path, invalid).await;
        assert_uses(&client, "a", 2 * SECOND).await;

        edit(&path, contents(r#"["c"]"#, "4s")).await;
        assert_uses(&client, "c", 4 * SECOND).await;
        edit(&path, contents(r#"["a"]"#, "2s")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_in_flight_finishes_on_a_server_that_is_removed() {
    let folder = TempDir::new();
    let path = folder.join("service.json");
    let client = open(&path);
    edit(&path, contents(r#"["a"]"#, "9s")).await;

    SUPPLIER.inject(Fault::Delay(8 * SECOND), 1..=1);
    let (server, ()) = futures::join!(call(&client), edit(&path, contents(r#"["b"]"#, "2s")));
    assert_eq!(server.unwrap(), "a");
    assert_uses(&client, "b", 2 * SECOND).await;
}

#[tokio::test]
async fn a_file_without_servers_is_an_error_at_the_start() {
    let folder = TempDir::new();
    let path = folder.join("service.json");
    fs::write(&path, contents("[]", "2s")).unwrap();

    let error = client(&rt(), &path).map(drop).unwrap_err();
    assert!(error.is::<ConfigError>(), "{error}");
}

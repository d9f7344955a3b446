//! Real servers whose packets can vanish.
//!
//! A test runs in a network namespace of its own. Each server has its own loopback address there,
//! and nftables drops packets by address, so neither side gets a reset. Clients connect from
//! 127.0.0.1. `Server::say` connects to that address too, so it reaches even a vanished server.

#![allow(dead_code, reason = "each test binary uses a part of it")]

use std::process::Command;
use std::{env, fs, thread};

use mtaio_test::redis::Server;

use crate::common::hosts::{On, on_tokio};
use crate::permissions::documented_permissions;

/// Names the namespace that the test was started in, whose firewall must not change.
const OUTER: &str = "MTAIO_OUTER_NAMESPACE";

/// Runs the calling test again in a new namespace, where it runs `scenario`.
pub(crate) fn in_namespace<F: Future<Output = ()>>(scenario: impl FnOnce(On) -> F) {
    let own = fs::read_link("/proc/self/ns/net").expect("Linux should name the namespace");
    if env::var_os(OUTER).is_some_and(|outer| outer != own.as_os_str()) {
        run("ip", "link set lo up");
        run("nft", "add table ip test");
        run("nft", "add chain ip test lost { type filter hook input priority 0 ; }");
        return on_tokio(scenario);
    }

    let output = Command::new("unshare")
        .args(["--map-root-user", "--net"])
        .arg(env::current_exe().expect("the test binary should have a path"))
        .arg(thread::current().name().expect("the thread should have the test's name"))
        .args(["--exact", "--ignored", "--nocapture"])
        .env(OUTER, own)
        .output()
        .expect("`unshare` should be installed");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|s| String::from_utf8_lossy(s));
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{stdout}{stderr}");
    print!("{stdout}");
}

fn run(program: &str, arguments: &str) {
    let status = Command::new(program).args(arguments.split(' ')).status();
    assert!(status.is_ok_and(|status| status.success()), "`{program} {arguments}` should succeed");
}

/// Lets all packets through again.
pub(crate) fn heal() {
    run("nft", "flush chain ip test lost");
}

/// A server at the address `127.0.0.NUMBER`, which can move to `127.0.1.NUMBER`.
pub(crate) struct Host {
    pub(crate) ip: String,
    next_ip: String,
    pub(crate) server: Server,
}

impl Host {
    /// Starts a server with the user `app`, who has only the permissions that the guide lists.
    pub(crate) fn redis(number: u8, settings: &str) -> Self {
        let user = format!("user app on >pw ~* &* {}", documented_permissions());
        Self::start(number, &format!("{user}\nrepl-diskless-sync-delay 0\n{settings}\n"), &[])
    }

    pub(crate) fn sentinel(number: u8, settings: &str) -> Self {
        Self::start(number, settings, &["--sentinel"])
    }

    fn start(number: u8, config: &str, arguments: &[&str]) -> Self {
        let ip = format!("127.0.0.{number}");
        let next_ip = format!("127.0.1.{number}");
        let bind =
            format!("--bind 127.0.0.1 {ip} {next_ip} --bind-source-addr {ip} --protected-mode no");
        let arguments = [&[bind.as_str()], arguments].concat();
        Self { server: Server::start_in(&[("server.conf", config)], &arguments), ip, next_ip }
    }

    /// `IP:PORT`.
    pub(crate) fn address(&self) -> String {
        format!("{}:{}", self.ip, self.server.port())
    }

    /// `IP PORT`, as commands and settings take it.
    pub(crate) fn ip_and_port(&self) -> String {
        format!("{} {}", self.ip, self.server.port())
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.server.say("INFO replication").contains("role:master")
    }

    pub(crate) fn is_replicating(&self) -> bool {
        self.server.say("INFO replication").contains("master_link_status:up")
    }

    /// Drops every packet from or to this host.
    pub(crate) fn vanish(&self) {
        self.drop_packets("127.0.0.0/8");
    }

    /// Vanishes and returns at another address, as a rescheduled container does.
    pub(crate) fn move_away(&mut self) {
        let source = format!("CONFIG SET bind-source-addr {}", self.next_ip);
        assert_eq!(self.server.say(&source), "+OK");
        self.vanish();
        self.ip.clone_from(&self.next_ip);
    }

    /// Drops the packets between this host and the other servers. Clients still reach it.
    pub(crate) fn cut_off(&self) {
        self.drop_packets("!= 127.0.0.1");
    }

    /// Drops the packets of `app`'s open connections, as a firewall does. New connections work.
    pub(crate) fn forget_connections(&self) {
        let clients = self.server.say("CLIENT LIST");
        let of_app = clients.lines().filter(|line| line.contains(" user=app "));
        for port in
            of_app.filter_map(|line| line.split(" addr=127.0.0.1:").nth(1)?.split(' ').next())
        {
            run(
                "nft",
                &format!("add rule ip test lost ip daddr {} tcp sport {port} drop", self.ip),
            );
        }
    }

    fn drop_packets(&self, peers: &str) {
        let ip = &self.ip;
        run("nft", &format!("add rule ip test lost ip saddr {ip} ip daddr {peers} drop"));
        run("nft", &format!("add rule ip test lost ip daddr {ip} ip saddr {peers} drop"));
    }
}

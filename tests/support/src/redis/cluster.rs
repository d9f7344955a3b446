//! Real clusters.

#![allow(clippy::disallowed_methods, reason = "it waits for processes, on a thread of its own")]

use std::thread;
use std::time::{Duration, Instant};

use super::server::Server;

/// Servers in cluster mode that share the hash slots equally, without replicas.
#[derive(Debug)]
pub struct Cluster(pub Vec<Server>);

const SLOTS: usize = 16_384;
const START: Duration = Duration::from_secs(30);

impl Cluster {
    pub fn start(size: usize) -> Self {
        let servers: Vec<Server> =
            (0..size).map(|_| Server::start_with(&["--cluster-enabled yes"])).collect();
        for (i, server) in servers.iter().enumerate() {
            server.say(&format!("CLUSTER SET-CONFIG-EPOCH {}", i + 1));
            let slots = (i * SLOTS / size)..((i + 1) * SLOTS / size);
            let slots: String = slots.map(|slot| format!(" {slot}")).collect();
            assert_eq!(server.say(&format!("CLUSTER ADDSLOTS{slots}")), "+OK");
            assert_eq!(servers[0].say(&format!("CLUSTER MEET 127.0.0.1 {}", server.port())), "+OK");
        }
        let end = Instant::now() + START;
        let is_ready = |server: &Server| {
            let info = server.say("CLUSTER INFO");
            let says = |line: &str| info.lines().any(|other| other == line);
            says("cluster_state:ok") && says(&format!("cluster_size:{size}"))
        };
        while !servers.iter().all(is_ready) {
            assert!(Instant::now() < end, "timed out waiting for the cluster to start");
            thread::sleep(Duration::from_millis(20));
        }
        Self(servers)
    }

    /// Adds a replica to each primary.
    pub fn add_replicas(&self) -> Vec<Server> {
        let ids = self.ids();
        let add = |(primary, id): (&Server, &String)| {
            let replica = Server::start_with(&["--cluster-enabled yes"]);
            let meet = format!("CLUSTER MEET 127.0.0.1 {}", primary.port());
            assert_eq!(replica.say(&meet), "+OK");
            let end = Instant::now() + START;
            while replica.say(&format!("CLUSTER REPLICATE {id}")) != "+OK" {
                assert!(Instant::now() < end, "timed out waiting for the replica to join");
                thread::sleep(Duration::from_millis(20));
            }
            replica
        };
        self.0.iter().zip(&ids).map(add).collect()
    }

    /// The servers' cluster node IDs.
    fn ids(&self) -> Vec<String> {
        self.0.iter().map(|server| server.say("CLUSTER MYID")).collect()
    }

    /// Moves each key's hash slot in turn from its current server to the next one.
    pub fn move_slots(&self, keys: &[String]) {
        for key in keys {
            self.move_slot(std::slice::from_ref(key));
        }
    }

    /// Moves the hash slot that these keys share to the next server, one key at a time. At least one of them must
    /// exist, and the slot must have no other keys.
    pub fn move_slot(&self, keys: &[String]) {
        let ids = self.ids();
        let slot = self.0[0].say(&format!("CLUSTER KEYSLOT {}", keys[0]))[1..].to_owned();
        let has_it =
            |server: &Server| keys.iter().any(|key| server.say(&format!("EXISTS {key}")) == ":1");
        let Some(from) = self.0.iter().position(has_it) else { return };
        let to = (from + 1) % self.0.len();
        let (source, target) = (&self.0[from], &self.0[to]);
        target.say(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", ids[from]));
        source.say(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", ids[to]));
        for key in keys {
            // The empty argument means that the keys follow at the end.
            source.say(&format!("MIGRATE 127.0.0.1 {}  0 5000 REPLACE KEYS {key}", target.port()));
        }
        for server in [target, source].into_iter().chain(&self.0) {
            server.say(&format!("CLUSTER SETSLOT {slot} NODE {}", ids[to]));
        }
        self.wait_until_all_know(&keys[0], target);
    }

    /// If a slot moves again before all servers agree, two of them may redirect to each other forever.
    fn wait_until_all_know(&self, key: &str, owner: &Server) {
        let port = format!(":{}", owner.port());
        let knows = |server: &Server| {
            let reply = server.say(&format!("EXISTS {key}"));
            if server.port() == owner.port() {
                reply == ":1" || reply == ":0"
            } else {
                reply.ends_with(&port)
            }
        };
        let epoch = |server: &Server| {
            let info = server.say("CLUSTER INFO");
            info.lines().find(|line| line.starts_with("cluster_current_epoch")).map(str::to_owned)
        };
        let end = Instant::now() + START;
        while !self.0.iter().all(|server| knows(server) && epoch(server) == epoch(owner)) {
            assert!(Instant::now() < end, "the servers do not agree where {key} is");
            thread::sleep(Duration::from_millis(20));
        }
    }
}

//! The changes that cost money, on a real Redis server in virtual time.
//!
//! The simulator stands still during each script, and the script takes its time from the simulator.
//! So a seed can be replayed, and the machine's load makes no difference.

use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;

use mtaio::cache::{NodeError, NodeFuture};
use mtaio::{Runtime, RuntimeExt};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::{RedisNode, Script, ScriptNode};
use mtaio_sim::Sim;
use mtaio_test::ms;
use mtaio_test::redis::Server;
use mtaio_tokio::Tokio;

use super::fleet::{Connect, Sweep};
use super::payments;
use crate::support::MINUTE;

const SERVER_TIME: &str = "call('TIME')";
const TIME_FROM_ARGUMENTS: &str = "{ table.remove(ARGV, #ARGV - 1), table.remove(ARGV) }";

const SHA1: Script = Script::new("return { redis.sha1hex(ARGV[1]) }", "");

/// A connection whose calls block the simulator's thread.
struct Client {
    node: RedisNode,
    tokio: tokio::runtime::Runtime,
    /// The job store's script, with the simulator's clock.
    script: OnceLock<Script>,
}

#[derive(Clone)]
struct Lockstep {
    sim: Sim,
    client: Arc<Client>,
}

impl Client {
    fn connect(server: &Server) -> anyhow::Result<Self> {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let builder = RedisNode::builder(server.url().parse()?);
        let builder = builder.timeout(MINUTE).connect_timeout(MINUTE);
        let node = tokio.block_on(async { anyhow::Ok(builder.connect(&Tokio::current()?)?) })?;
        Ok(Self { node, tokio, script: OnceLock::new() })
    }

    fn call(
        &self,
        script: &Script,
        keys: &[&[u8]],
        arguments: &[&[u8]],
    ) -> Result<Vec<Vec<u8>>, NodeError> {
        self.tokio.block_on(async { self.node.run_text_script(script, keys, arguments).await })
    }

    fn with_virtual_time(&self, script: &Script) -> &Script {
        self.script.get_or_init(|| {
            let text = script.text().replace(SERVER_TIME, TIME_FROM_ARGUMENTS).leak();
            let sha1 = self.call(&SHA1, &[b"unused"], &[text.as_bytes()]).unwrap().remove(0);
            Script::new(text, String::from_utf8(sha1).unwrap().leak())
        })
    }
}

impl ScriptNode for Lockstep {
    fn run_script<'a>(
        &'a self,
        script: &'a Script,
        key: &'a [u8],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<i64>> {
        let Client { node, tokio, .. } = &*self.client;
        Box::pin(
            async move { tokio.block_on(async { node.run_script(script, key, arguments).await }) },
        )
    }

    fn run_text_script<'a>(
        &'a self,
        script: &'a Script,
        keys: &'a [&'a [u8]],
        arguments: &'a [&'a [u8]],
    ) -> NodeFuture<'a, Vec<Vec<u8>>> {
        Box::pin(async move {
            self.sim.sleep(ms(1)).await;
            let reply = if script.text().contains(SERVER_TIME) {
                let now = self.sim.wall_clock().duration_since(UNIX_EPOCH).unwrap();
                let time = [now.as_secs().to_string(), now.subsec_micros().to_string()];
                let arguments = [arguments, &time.each_ref().map(String::as_bytes)].concat();
                self.client.call(self.client.with_virtual_time(script), keys, &arguments)
            } else {
                self.client.call(script, keys, arguments)
            };
            self.sim.sleep(ms(1)).await;
            reply
        })
    }
}

fn check(row: fn(&Sweep<'_>)) {
    let server = Server::start();
    let client = Arc::new(Client::connect(&server).unwrap());
    let store = |sim: &Sim| -> Connect {
        server.say("FLUSHALL");
        let node = Lockstep { sim: sim.clone(), client: Arc::clone(&client) };
        Arc::new(move |_| Arc::new(RedisJobs::new(&node)))
    };

    row(&Sweep { seeds: 2, store: &store });
    assert!(client.script.get().is_some(), "the script should contain {SERVER_TIME}");
}

#[test]
#[ignore = "needs redis-server"]
fn a_new_field_needs_one_deploy() {
    check(payments::a_new_field_needs_one_deploy);
}

#[test]
#[ignore = "needs redis-server"]
fn a_replaced_step_needs_a_version() {
    check(payments::a_replaced_step_needs_a_version);
}

#[test]
#[ignore = "needs redis-server"]
fn jobs_may_be_cancelled_while_on_cancel_is_deployed() {
    check(payments::jobs_may_be_cancelled_while_on_cancel_is_deployed);
}

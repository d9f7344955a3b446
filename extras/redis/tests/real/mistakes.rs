//! The table of everyday mistakes, on real servers.
//!
//! The gate leaves these out. `.ci/run mistakes` runs them.

#[path = "../common/mistakes/mod.rs"]
mod cells;

use mtaio::DynRuntime;
use mtaio_redis::{Endpoint, RedisBuilder, RedisNode};
use mtaio_test::redis::{self, IS_VALKEY};
use mtaio_tokio::Tokio;

use self::cells::{Cell, Server, Setup, check_table};
use crate::common::ServerExt;
use crate::common::hosts::{On, connect_by_tokio};

#[test]
#[ignore = "needs redis-server"]
fn each_component_returns_or_logs_the_cause_of_each_mistake_on_redis() {
    check_table(applies, check);
}

#[test]
#[ignore = "needs redis-server"]
fn each_component_returns_or_logs_the_cause_of_each_mistake_on_valkey() {
    IS_VALKEY.set(true);
    check_table(applies, check);
}

const fn applies(setup: Setup) -> bool {
    !matches!(setup, Setup::SimulatedOnly(_))
}

fn check(cell: Cell) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("the runtime should start");
    let rt = Tokio::new(runtime.handle().clone()).expect("timers should be enabled");

    let server = redis::Server::start_with(&["--appendonly yes", "--appendfsync no"]);
    let server = Real { on: On::new(&rt, connect_by_tokio), server };
    runtime.block_on(cell.check(&server))
}

struct Real {
    on: On,
    server: redis::Server,
}

impl Server for Real {
    fn rt(&self) -> DynRuntime {
        self.on.rt.clone()
    }

    fn endpoint(&self) -> Endpoint {
        self.server.endpoint()
    }

    fn connect(&self, builder: RedisBuilder) -> RedisNode {
        self.on.build(builder)
    }

    fn set_up(&self, setup: Setup, key: &str) {
        let commands = match setup {
            Setup::Commands(commands)
            | Setup::Emulated(commands, _)
            | Setup::RealOnly(commands) => commands,
            Setup::Nothing | Setup::WrongLogin | Setup::SimulatedOnly(_) => return,
        };

        let port = self.server.port().to_string();
        for command in commands {
            let reply = self.server.say(&command.replace("{key}", key).replace("{port}", &port));
            assert!(!reply.starts_with('-'), "{command}: {reply}");
        }
    }
}

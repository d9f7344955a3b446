//! The table of everyday mistakes, on the simulated server.

#[path = "../common/mistakes/mod.rs"]
mod cells;

use mtaio::DynRuntime;
use mtaio_redis::{Endpoint, RedisBuilder, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Net};
use mtaio_sim::redis::{Redis, Reply};

use self::cells::{Rejection, Server, Setup, check_table};

#[test]
fn each_component_returns_or_logs_the_cause_of_each_mistake() {
    check_table(
        |setup| !matches!(setup, Setup::RealOnly(_)),
        |cell| Sim::run(0, async |rt| cell.check(&Simulated::start(&rt)).await),
    );
}

struct Simulated {
    redis: Redis,
    client: Host,
}

impl Simulated {
    fn start(rt: &Sim) -> Self {
        let net = Net::new(rt);
        let redis = Redis::new(rt);
        redis.listen(&net.host("redis"), 6379).unwrap();
        Self { redis, client: net.host("api") }
    }
}

impl Server for Simulated {
    fn rt(&self) -> DynRuntime {
        DynRuntime::new(&self.client)
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint::new("redis", 6379)
    }

    fn connect(&self, builder: RedisBuilder) -> RedisNode {
        builder.connect(&self.client).unwrap()
    }

    fn set_up(&self, setup: Setup, key: &str) {
        match setup {
            Setup::Commands(commands) => {
                for command in commands {
                    let command = command.replace("{key}", key);
                    let reply =
                        self.redis.call(&Vec::from_iter(command.split(' ').map(str::as_bytes)));
                    assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
                }
            }
            Setup::Emulated(_, rejection) | Setup::SimulatedOnly(rejection) => {
                self.redis.intercept(move |command| reject(rejection, command));
            }
            Setup::Nothing | Setup::WrongLogin | Setup::RealOnly(_) => {}
        }
    }
}

fn reject(rejection: Rejection, command: &[&[u8]]) -> Option<Reply> {
    let error = match (rejection, command[0]) {
        (Rejection::All(_), b"HELLO" | b"CLIENT" | b"PING") => return None,
        (Rejection::All(error), _) | (Rejection::Subscribe(error), b"SUBSCRIBE") => error,
        (Rejection::Subscribe(_), _) => return None,
    };

    let arguments = command[1..].join(&b' ').escape_ascii().to_string();
    Some(Reply::Error(error.replace("{arguments}", &arguments)))
}

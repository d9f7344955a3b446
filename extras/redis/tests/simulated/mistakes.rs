//! The table of everyday mistakes, on the simulated server.

#[path = "../common/mistakes/mod.rs"]
mod cells;

use futures_util::future::join;
use mtaio::limit::Rate;
use mtaio::{CancellationToken, DynRuntime, RuntimeExt};
use mtaio_jobs::{Job, JobQueue};
use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::limit::SharedRateLimiter;
use mtaio_redis::{Endpoint, RedisBuilder, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::{Host, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_test::log::{Recorder, set_subscriber};
use mtaio_test::ms;

use self::cells::{Rejection, Server, Setup, check_table};

#[test]
fn each_component_returns_or_logs_the_cause_of_each_mistake() {
    check_table(
        |setup| !matches!(setup, Setup::RealOnly(_)),
        |cell| Sim::run(0, async |rt| cell.check(&Simulated::start(&rt)).await),
    );
}

#[test]
fn missing_wakeups_are_logged_once_and_only_if_the_server_replies() {
    for (rejection, expected) in [
        (Rejection::Subscribe("NOPERM No permissions to access a channel"), 1),
        (Rejection::All("LOADING Redis is loading the dataset in memory"), 0),
    ] {
        let log = Recorder::warnings();
        let _guard = set_subscriber(log.clone());
        Sim::run(0, async |rt| {
            let server = Simulated::start(&rt);
            let node = server.connect(RedisNode::builder(server.endpoint()));
            let store = RedisJobs::new(&node);
            let queue = JobQueue::<u32>::builder("mails").build(&rt, store).unwrap();
            let stop = CancellationToken::new();

            let workers = queue.run(1, async |_: Job<u32>| anyhow::Ok(())).until(&stop);
            let operator = async {
                server.set_up(Setup::SimulatedOnly(rejection), "");
                rt.sleep(ms(70_000)).await;
                server.redis.intercept(|_| None);
                rt.sleep(ms(100_000)).await;
                stop.cancel();
            };
            join(workers.into_future(), operator).await.0.into_result().unwrap();
        });

        let log = log.fields().join(" ");
        assert_eq!(log.matches("wakeups are unavailable").count(), expected, "{log}");
    }
}

#[test]
fn a_rejected_query_for_settings_is_logged_once_and_the_limit_still_applies() {
    let log = Recorder::warnings();
    let _guard = set_subscriber(log.clone());
    Sim::run(0, async |rt| {
        let server = Simulated::start(&rt);
        server.redis.call(&[b"RPUSH", b"mtaio:rate:|settings|calls", b"other data"]);
        let node = server.connect(RedisNode::builder(server.endpoint()));
        let limiter = SharedRateLimiter::builder(&node, "calls", Rate::per_minute(1).unwrap(), 1);
        let limiter = limiter.build(&rt).unwrap().without_waiting();

        for _ in 0..3 {
            limiter.acquire().await.unwrap();
            limiter.acquire().await.unwrap_err();
            rt.sleep(ms(61_000)).await;
        }
    });

    let [warning] = &log.events()[..] else { panic!("expected one warning: {:?}", log.fields()) };
    assert_eq!(warning.field("key"), Some(r#""mtaio:rate:|settings|calls""#));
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

//! Which sentinel a node follows, if some are silent, slow or out of date.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mtaio::cache::CacheNode;
use mtaio::{Runtime, RuntimeExt};
use mtaio_redis::{Endpoint, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::{Link, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_test::ms;

use self::State::{Names, Silent, SlowlyNames};

const SECOND: Duration = Duration::from_secs(1);

/// The primary.
const NEW: &str = "new";
/// A former primary that still accepts writes.
const OLD: &str = "old";
/// A former primary whose packets are lost.
const VANISHED: &str = "vanished";
/// A former primary that refuses connections.
const STOPPED: &str = "stopped";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Names(&'static str),
    /// After 600 ms.
    SlowlyNames(&'static str),
    Silent,
}

const STATES: [State; 7] = [
    Names(NEW),
    Names(OLD),
    Names(VANISHED),
    Names(STOPPED),
    SlowlyNames(NEW),
    SlowlyNames(OLD),
    Silent,
];

impl State {
    const fn primary(self) -> Option<&'static str> {
        match self {
            Names(primary) | SlowlyNames(primary) => Some(primary),
            Silent => None,
        }
    }
}

struct World {
    rt: Sim,
    net: Net,
    old: Redis,
    new: Redis,
    sentinels: Vec<Redis>,
    /// How many requests the sentinels have got.
    requests: Arc<AtomicU32>,
    node: RedisNode,
}

impl World {
    fn new(rt: &Sim, states: &[State]) -> Self {
        let net = Net::new(rt);
        let listen = |host: &str, port| {
            let server = Redis::new(rt);
            server.listen(&net.host(host), port).unwrap();
            server
        };
        let [old, new, _vanished] = [OLD, NEW, VANISHED].map(|host| listen(host, 6379));
        net.partition(["app"], [VANISHED]);
        net.host(STOPPED);

        let hosts = (0..states.len()).map(|place| format!("s{place}"));
        let sentinels = hosts.clone().map(|host| listen(&host, 26379)).collect();
        let builder = RedisNode::builder("redis://main".parse().unwrap());
        let builder = builder.sentinels(hosts.map(|host| Endpoint::new(host, 26379)));
        let node = builder.connect(&net.host("app")).unwrap();

        let requests = Arc::default();
        let world = Self { rt: rt.clone(), net, old, new, sentinels, requests, node };
        for (place, state) in states.iter().enumerate() {
            world.set(place, *state);
        }
        world
    }

    fn set(&self, place: usize, state: State) {
        let host = format!("s{place}");
        match state {
            Names(_) => {}
            SlowlyNames(_) => self.net.set_link("app", &host, Link::new().latency(ms(150))),
            Silent => self.net.partition(["app"], [host.as_str()]),
        }

        let Some(primary) = state.primary() else { return };
        let requests = Arc::clone(&self.requests);
        self.sentinels[place].intercept(move |_| {
            requests.fetch_add(1, Ordering::Relaxed);
            Some(Reply::Array([primary, "6379"].map(|part| Reply::Bulk(part.into())).into()))
        });
    }

    async fn write(&self) -> bool {
        self.node.insert(b"ada", b"36", None).await.is_ok()
    }

    /// Keeps trying until a write succeeds, and returns whether one did in time.
    async fn writes_within(&self, limit: Duration) -> bool {
        let end = self.rt.now() + limit;
        while self.rt.now() < end {
            if self.write().await {
                return self.rt.now() < end;
            }
            self.rt.sleep(ms(100)).await;
        }
        false
    }
}

fn was_written(server: &Redis) -> bool {
    server.call(&[b"EXISTS", b"ada"]) == Reply::Integer(1)
}

fn combinations() -> impl Iterator<Item = [State; 3]> {
    let pairs = STATES.into_iter().flat_map(|a| STATES.map(|b| (a, b)));
    pairs.flat_map(|(a, b)| STATES.map(|c| [a, b, c]))
}

/// Where asking in order leads, without a vote.
fn first_named(states: &[State]) -> Option<&'static str> {
    states.iter().find_map(|state| state.primary())
}

fn votes_for(primary: &str, states: &[State]) -> usize {
    states.iter().filter(|state| state.primary() == Some(primary)).count()
}

#[test]
fn no_write_reaches_the_old_primary_unless_the_order_or_a_majority_leads_there() {
    let is_safe =
        |states: &[State; 3]| first_named(states) != Some(OLD) && votes_for(OLD, states) < 2;
    for (seed, states) in (0..).zip(combinations().filter(is_safe)) {
        Sim::run(seed, |rt| async move {
            let world = World::new(&rt, &states);
            world.writes_within(20 * SECOND).await;

            assert!(!was_written(&world.old), "{states:?}");
            let has_stale_majority =
                [VANISHED, STOPPED].iter().any(|gone| votes_for(gone, &states) > 1);
            if first_named(&states) == Some(NEW) && !has_stale_majority {
                assert!(was_written(&world.new), "{states:?}");
            }
        });
    }
}

#[test]
fn the_first_call_succeeds_whichever_sentinel_is_silent_or_names_a_primary_that_is_gone() {
    for state in [Silent, Names(VANISHED), Names(STOPPED), SlowlyNames(OLD)] {
        for place in 0..3 {
            Sim::run(0, |rt| async move {
                let mut states = [Names(NEW); 3];
                states[place] = state;
                let world = World::new(&rt, &states);

                let began = rt.now();
                assert!(world.write().await && was_written(&world.new), "{states:?}");
                assert!(rt.now() - began < ms(500), "{states:?}");
            });
        }
    }
}

#[test]
fn the_clients_of_a_stale_sentinel_follow_the_others_within_ten_seconds() {
    for (seed, stale) in (0..30).zip((0..3).cycle()) {
        Sim::run(seed, |rt| async move {
            // The node starts out with the sentinel that will be stale.
            let mut states = [Silent; 3];
            states[stale] = Names(OLD);
            let world = World::new(&rt, &states);
            assert!(world.writes_within(10 * SECOND).await);

            world.net.heal();
            world.net.partition(["app"], [OLD]);
            for place in 0..3 {
                world.set(place, Names(OLD));
            }
            assert!(!world.writes_within(ms(500 * seed)).await);

            for place in (0..3).filter(|place| *place != stale) {
                world.set(place, Names(NEW));
            }
            assert!(world.writes_within(10 * SECOND).await, "sentinel {stale}");
            assert!(was_written(&world.new));
        });
    }
}

#[test]
fn a_majority_is_counted_among_all_listed_sentinels() {
    for (agreeing, is_followed) in [(2, false), (3, true)] {
        Sim::run(0, |rt| async move {
            let mut states = [Silent; 5];
            states[0] = Names(VANISHED);
            states[1..=agreeing].fill(Names(NEW));
            assert_eq!(World::new(&rt, &states).writes_within(20 * SECOND).await, is_followed);
        });
    }
}

#[test]
fn a_sentinel_that_is_listed_twice_has_one_vote() {
    Sim::run(0, |rt| async move {
        let mut world = World::new(&rt, &[SlowlyNames(NEW), Names(OLD)]);
        let sentinels = ["s0", "s1", "s1"].map(|host| Endpoint::new(host, 26379));
        let builder = RedisNode::builder("redis://main".parse().unwrap()).sentinels(sentinels);
        world.node = builder.connect(&world.net.host("app")).unwrap();

        assert!(world.write().await && was_written(&world.new));
    });
}

#[test]
fn the_other_sentinels_are_asked_only_after_a_slow_connect_and_only_if_three_are_listed() {
    let cases: [(&[State], u32); 3] = [
        (&[Names(NEW), Names(OLD), Names(OLD)], 1),
        (&[SlowlyNames(NEW), Names(OLD)], 1),
        (&[SlowlyNames(NEW), Names(OLD), Silent], 2),
    ];
    for (states, requests) in cases {
        Sim::run(0, |rt| async move {
            let world = World::new(&rt, states);
            assert!(world.write().await && was_written(&world.new), "{states:?}");
            assert_eq!(world.requests.load(Ordering::Relaxed), requests, "{states:?}");
        });
    }
}

#[test]
fn after_a_vote_the_next_sentinel_in_the_order_is_asked_first() {
    for seed in 0..10 {
        Sim::run(seed, |rt| async move {
            let world = World::new(&rt, &[Silent, Names(NEW), Names(NEW)]);
            world.net.set_link("app", "s2", Link::new().latency(ms(10)));
            assert!(world.writes_within(10 * SECOND).await);

            world.set(2, Names(OLD));
            world.new.listen(&world.net.host(NEW).restart(), 6379).unwrap();
            assert!(world.writes_within(10 * SECOND).await);
            assert!(world.node.stats().connections == 2 && !was_written(&world.old));
        });
    }
}

#[cfg(feature = "tracing")]
#[test]
fn only_a_change_of_the_primary_is_logged() {
    use mtaio_test::log::{Recorder, set_subscriber};

    let log = Recorder::new(|event| event.target() == "mtaio::redis");
    let _guard = set_subscriber(log.clone());
    Sim::run(0, |rt| async move {
        // Neither a primary that was only named, nor a reconnect, is a change.
        let world = World::new(&rt, &[Names(VANISHED), Names(OLD), Names(OLD)]);
        assert!(world.writes_within(10 * SECOND).await);
        world.old.listen(&world.net.host(OLD).restart(), 6379).unwrap();
        assert!(world.writes_within(10 * SECOND).await);

        world.net.partition(["app"], [OLD]);
        for place in 0..3 {
            world.set(place, Names(NEW));
        }
        assert!(world.writes_within(10 * SECOND).await);
    });

    let events = log.events();
    let [event] = &events[..] else { panic!("expected one event, found {events:?}") };
    assert_eq!(event.level, tracing::Level::INFO);
    assert!(event.field("primary").unwrap().contains("new:6379"), "{event:?}");
    assert!(event.field("service").unwrap().contains("main"), "{event:?}");
}

//! Chats and embeddings that share two servers.

use std::time::Duration;

use futures::TryStreamExt;
use futures::future::join_all;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::{Endpoints, Policy, PolicyError, PolicyStream, Retry};
use mtaio_tokio::StrictTokio;
use tokio::time::{Instant, sleep};

use crate::support::streams::{End, Reply};
use crate::support::{Fault, MINUTE, SECOND, Service, finish};

const A: Service = Service("a.example");
const B: Service = Service("b.example");
const SLOTS: usize = 4;
const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct Server {
    host: &'static str,
    slots: ConcurrencyLimiter,
}

/// Returns the lists for chats and for embeddings.
fn lists(rt: &impl mtaio::Runtime) -> anyhow::Result<[Endpoints<Server>; 2]> {
    let servers = [
        Server { host: "a.example", slots: ConcurrencyLimiter::new(rt, 4)? },
        Server { host: "b.example", slots: ConcurrencyLimiter::new(rt, 4)? },
    ];
    let list = || {
        Endpoints::least_busy(servers.clone())
            .configure(|server, endpoint| Ok(endpoint.concurrency_limit(&server.slots)))
            .max_wait(Duration::from_millis(10)) // Then a call tries the next server.
            .timeout(Duration::from_secs(10))
    };
    Ok([list().probe_streams_for(Duration::from_secs(150)).build(rt)?, list().build(rt)?])
}

type Chat = PolicyStream<'static, String, anyhow::Error>;

struct Client {
    chats: Endpoints<Server>,
    embeddings: Endpoints<Server>,
    policy: Policy<anyhow::Error>,
}

impl Client {
    fn new() -> Self {
        let [chats, embeddings] = lists(&StrictTokio).unwrap();
        let retry = Retry::builder().unless_permanent().build().unwrap();
        let policy = Policy::builder(&StrictTokio).deadline(DEADLINE).retry(retry);
        Self { chats, embeddings, policy: policy.build().unwrap() }
    }

    /// Opens a chat, which holds one of its server's slots until it is read or dropped.
    async fn chat(&self) -> Chat {
        let chat = self.chats.run_stream(&self.policy, async |server, _| {
            Service(server.host).call(0).await?;
            anyhow::Ok(Reply::lasting(60, End::Whole).stream(&StrictTokio))
        });
        finish(chat).await.unwrap()
    }

    /// Opens chats until `A` has no free slot, and leaves `B` idle.
    async fn fill_a(&self) -> Vec<Chat> {
        let b = &self.chats.handles()[1];
        b.eject();
        let chats = join_all((0..SLOTS).map(|_| self.chat())).await;
        b.restore();
        chats
    }

    /// Returns the host that has served the call.
    async fn embed(&self) -> Result<&'static str, PolicyError<anyhow::Error>> {
        let embedding = self.embeddings.run(&self.policy, async |server, _| {
            Service(server.host).call(1).await.map(|()| server.host)
        });
        finish(embedding).await
    }
}

#[tokio::test(start_paused = true)]
async fn no_call_waits_beside_an_idle_server() {
    let client = Client::new();
    let _chats = client.fill_a().await;

    for _ in 0..100 {
        let start = Instant::now();
        assert_eq!(client.embed().await.unwrap(), B.0);
        assert!(start.elapsed() <= SECOND / 50, "it took {:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_takes_the_first_slot_that_the_other_list_releases() {
    let client = Client::new();
    for _ in 0..10 {
        let on_a = client.fill_a().await;
        let mut on_b = join_all((0..SLOTS).map(|_| client.chat())).await;

        let start = Instant::now();
        let release = async {
            sleep(5 * SECOND).await;
            on_b.pop();
        };
        let (host, ()) = futures::join!(client.embed(), release);
        assert_eq!((host.unwrap(), start.elapsed()), (B.0, 5 * SECOND));
        drop(on_a);
    }
}

#[tokio::test(start_paused = true)]
async fn the_deadline_ends_the_wait_while_all_slots_stay_busy() {
    let client = Client::new();
    for _incident in 0..2 {
        let chats = join_all((0..2 * SLOTS).map(|_| client.chat())).await;
        let start = Instant::now();
        client.embed().await.unwrap_err();
        assert_eq!(start.elapsed(), DEADLINE);

        for chat in chats {
            assert_eq!(chat.try_collect::<Vec<_>>().await.unwrap().len(), 6);
        }
        client.embed().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn both_lists_avoid_a_server_that_fails_or_hangs_and_return_to_it() {
    let client = Client::new();
    for fault in [Fault::Fail, Fault::Hang] {
        A.start_incident(fault);
        for _ in 0..20 {
            assert_eq!(client.embed().await.unwrap(), B.0, "{fault:?}");
            drop(client.chat().await);
        }

        A.reset();
        sleep(2 * MINUTE).await;
        for _ in 0..50 {
            client.embed().await.unwrap();
            drop(client.chat().await);
        }
        assert!(A.succeeded().contains(&0) && A.succeeded().contains(&1), "{fault:?}");
    }
}

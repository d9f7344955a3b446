//! Idempotency keys and claims on a server that is evicting. The real script reads a mocked `INFO`.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use mtaio::lease::Once;
use mtaio::{RuntimeExt, with_causes};
use mtaio_http::server::IdempotencyLayer;
use mtaio_redis::{Endpoint, RedisNode};
use mtaio_sim::net::{Host, Net};
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Sim};
use tower::{Layer, ServiceExt, service_fn};

const CHECK: &str = include_str!("../../src/may_evict.lua");
const INTERVAL: Duration = Duration::from_secs(30);

struct Server {
    host: Host,
    node: RedisNode,
    info: Arc<Mutex<String>>,
}

impl Server {
    fn start(rt: &Sim) -> Self {
        let net = Net::new(rt);
        let redis = Redis::new(rt);
        redis.listen(&net.host("redis"), 6379).unwrap();

        let info = Arc::<Mutex<String>>::default();
        let current = Arc::clone(&info);
        let interpreter = Redis::new(rt);
        redis.script(CHECK, "any hash", move |_| -> Reply {
            let info = format!("{:?}", current.lock().unwrap());
            let script = CHECK.replace("redis.pcall('INFO')", &info);
            interpreter.call(&[b"EVAL", script.as_bytes(), b"0"])
        });

        let host = net.host("api");
        let node = RedisNode::builder(Endpoint::new("redis", 6379)).connect(&host).unwrap();
        Self { host, node, info }
    }

    /// Replaces the fields of `INFO`, and waits until a check is due.
    async fn report(&self, fields: &str) {
        *self.info.lock().unwrap() = format!("# Memory {fields} ").replace(' ', "\r\n");
        self.host.sleep(INTERVAL).await;
    }

    fn layer(&self) -> IdempotencyLayer {
        IdempotencyLayer::new(&self.host, self.node.clone(), |_| Some("ada".to_owned()))
    }
}

async fn pay(layer: &IdempotencyLayer, key: usize) -> u16 {
    let service = layer.layer(service_fn(async |_: Request<Full<Bytes>>| {
        Ok::<_, Infallible>(Response::new(Full::<Bytes>::default()))
    }));
    let request = Request::post("/").header("idempotency-key", key).body(Full::default());
    service.oneshot(request.unwrap()).await.unwrap().status().as_u16()
}

#[test]
fn new_keys_get_503_while_the_server_is_evicting_and_responses_still_replay() {
    Sim::explore(Explore::new().seeds(0..20), async |rt| {
        let server = Server::start(&rt);
        let layer = server.layer();
        let steps = [
            ("volatile-lru", "used_memory:89 evicted_keys:5", 200),
            ("volatile-lru", "used_memory:90 evicted_keys:5", 503),
            ("volatile-lru", "used_memory:95 mem_not_counted_for_evict:10 evicted_keys:5", 200),
            ("allkeys-lfu", "used_memory:10 evicted_keys:6", 503),
            ("allkeys-lfu", "used_memory:10 evicted_keys:6", 200),
            ("noeviction", "used_memory:99 evicted_keys:7", 200),
            // Another shard, or a new primary, has its own count.
            ("volatile-lru", "run_id:abcdef0123 used_memory:10 evicted_keys:900", 200),
            ("volatile-lru", "run_id:abcdef0123 used_memory:10 evicted_keys:901", 503),
        ];

        for (step, (policy, fields, expected)) in steps.into_iter().enumerate() {
            server.report(&format!("maxmemory:100 maxmemory_policy:{policy} {fields}")).await;

            // None of these may rely on the outdated check.
            let keys = 3 * step..3 * step + 3;
            let statuses = futures_util::future::join_all(keys.map(|key| pay(&layer, key))).await;
            assert_eq!(statuses, [expected; 3], "{policy} {fields}");
            assert_eq!(pay(&layer, 100 + step).await, expected, "{policy} {fields}");
            assert_eq!(pay(&layer, 0).await, 200, "a stored response should be replayed");
        }

        // A rejected key stays free. Without a limit, no server is full.
        server.report("maxmemory:0 maxmemory_policy:volatile-lru used_memory:99").await;
        assert_eq!(pay(&layer, 21).await, 200);
    });
}

#[test]
fn without_a_policy_claims_and_new_keys_fail_only_while_evictions_rise() {
    Sim::explore(Explore::new().seeds(0..20), async |rt| {
        let server = Server::start(&rt);
        let layer = server.layer();
        let once = Once::builder(&server.node, "reports").build(&server.host).unwrap();

        let steps = [(5, true), (5, true), (6, false), (9, false), (9, true), (0, true)];
        for (step, (evicted_keys, works)) in steps.into_iter().enumerate() {
            server.report(&format!("evicted_keys:{evicted_keys}")).await;

            for id in [2 * step, 2 * step + 1] {
                match once.claim(&id.to_string()).await.map_err(|error| with_causes(&error)) {
                    Ok(claim) => assert!(works && claim.is_some(), "step {step}"),
                    Err(error) => assert!(!works && error.contains("is evicting"), "{error}"),
                }
                assert_eq!(pay(&layer, id).await, if works { 200 } else { 503 }, "step {step}");
            }
        }
    });
}

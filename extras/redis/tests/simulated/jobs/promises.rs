//! The test of the promises, with a connection for each process.

use std::sync::Arc;

use mtaio_redis::jobs::RedisJobs;
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_sim::net::Link;
use mtaio_sim::redis::Redis;
use mtaio_test::ms;

#[test]
fn the_promises_hold() {
    crate::promises::check(6, &|sim, net| {
        let redis = Redis::new(sim);
        net.set_all_links(Link::new().latency(ms(1)));
        redis.listen(&net.host("redis"), 6379).unwrap();
        Box::new(|host| {
            let client = host.clone();
            let connect = async move |to: Address| client.connect(&to.to_string()).await;
            let node = RedisNode::builder(Endpoint::new("redis", 6379)).build(host, connect);
            Arc::new(RedisJobs::new(&node.unwrap()))
        })
    });
}

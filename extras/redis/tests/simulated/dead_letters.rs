//! Dead letters: how many are kept, and the form in which releases since commit 1b6d3ad6 store them.

use mtaio::pipeline::{Failure, Outcome, Source};
use mtaio_redis::stream::Consumer;
use mtaio_redis::{Address, Endpoint, RedisNode};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_sim::redis::{Redis, Reply};

#[test]
fn stored_dead_letters_are_listed_and_retried() {
    Sim::run(0, |rt| async move {
        let (net, redis) = (Net::new(&rt), Redis::new(&rt));
        redis.listen(&net.host("redis"), 6379).unwrap();
        for command in [
            "XADD orders 1-0 customer ada",
            "XADD orders 2-0 customer bob",
            "XGROUP CREATE orders billing $",
            "XADD {orders}:billing:dead 7-0 dead:id 1-0 dead:error busy dead:attempts 3 customer ada",
            "XADD {orders}:billing:dead 8-0 dead:id 2-0 dead:error down dead:attempts 1 customer bob",
        ] {
            redis.call(&Vec::from_iter(command.split(' ').map(str::as_bytes)));
        }
        let host = net.host("client");
        let connect = async move |to: Address| host.connect(&to.to_string()).await;
        let node = RedisNode::builder(Endpoint::new("redis", 6379)).build(&rt, connect).unwrap();
        let orders = Consumer::builder(&node, "orders", "billing").build(&rt).unwrap();

        let letter = orders.dead(None, 10).await.unwrap().remove(0);
        assert_eq!((&*letter.id, letter.entry.id(), &*letter.error), ("7-0", "1-0", "busy"));
        assert_eq!((letter.entry.attempt(), letter.entry.text("customer").unwrap()), (3, "ada"));

        assert!(orders.retry("8-0").await.unwrap());
        assert!(!orders.retry("8-0").await.unwrap());
        assert_eq!(orders.retry_all().await.unwrap(), 1);
        for expected in [("1-0", "ada"), ("2-0", "bob")] {
            let (entry, _receipt) = orders.take().await.unwrap().unwrap();
            assert_eq!((entry.original_id(), entry.text("customer").unwrap()), expected);
        }
    });
}

#[test]
fn an_outage_of_more_than_ten_thousand_entries_loses_no_dead_letter() {
    Sim::run(0, async |rt| {
        let (net, redis) = (Net::new(&rt), Redis::new(&rt));
        redis.listen(&net.host("redis"), 6379).unwrap();
        for _ in 0..11_000 {
            redis.call(&[b"XADD", b"{orders}:billing:dead", b"*", b"dead:id", b"1-0"]);
        }
        redis.call(&[b"XADD", b"orders", b"*", b"customer", b"ada"]);
        let host = net.host("client");
        let node = RedisNode::builder(Endpoint::new("redis", 6379)).connect(&host).unwrap();
        let orders = Consumer::builder(&node, "orders", "billing").build(&host).unwrap();

        let (_, receipt) = orders.take().await.unwrap().unwrap();
        orders.settle(&receipt, &Outcome::GiveUp(Failure::new("down"))).await.unwrap();
        assert_eq!(redis.call(&[b"XLEN", b"{orders}:billing:dead"]), Reply::Integer(11_001));
    });
}

//! Several instances, and nodes that are lost for a while.

use super::*;

#[test]
fn instances_run_a_request_once() {
    survives(|rt| async move {
        let (orders, node) = (Orders::new(&rt), MemoryNode::new(&rt, 1 << 20).unwrap());
        let service = || orders.under(&IdempotencyLayer::new(&rt, node.client(), user));
        let calls = (0..4).map(|_| {
            let service = service();
            rt.spawn_named("worker", async move { ask(&service, post("a", "book")).await })
        });
        for call in calls.collect::<Vec<_>>() {
            // Some clients go away.
            if let Ok(answer) = call.await {
                assert!(answer == "409" || answer == "201 /1 order 1", "{answer}");
            }
        }
        rt.sleep(seconds(1)).await;
        assert_eq!(ask(&service(), post("a", "book")).await, "201 /1 order 1");
        assert_eq!(orders.count(), 1);
    });
}

/// An instance that dies or is cut off renews its lease no more.
#[test]
fn after_the_lease_another_instance_runs_the_request() {
    Sim::run(0, |rt| async move {
        let (orders, node) = (Orders::new(&rt), MemoryNode::new(&rt, 1 << 20).unwrap());
        let other = orders.under(&IdempotencyLayer::new(&rt, node.client(), user));
        let cut_off = FaultNode::new(&rt, node, NodeFaults::new()).unwrap();
        let service = orders.under(&IdempotencyLayer::new(&rt, Arc::new(cut_off.clone()), user));
        let first = rt.spawn(async move { ask(&service, post("a", "slow")).await });
        rt.sleep(seconds(1)).await;
        cut_off.set_link(Link::Down);
        rt.sleep(seconds(28)).await;
        assert_eq!(ask(&other, post("a", "slow")).await, "409");
        rt.sleep(seconds(12)).await;
        assert_eq!(ask(&other, post("a", "slow")).await, "201 /2 order 2");
        cut_off.set_link(Link::Up);
        // Its own client gets an answer, which no repeat sees.
        assert_eq!(first.await.unwrap(), "201 /1 order 1");
        rt.sleep(seconds(2)).await;
        assert_eq!(ask(&other, post("a", "slow")).await, "201 /2 order 2");
    });
}

/// The answer is stored when the node is back, as long as it would be kept.
#[test]
fn an_answer_outlives_a_long_loss_of_the_node() {
    for (body, repeat) in [("book", "201 /1 order 1"), ("large", "409")] {
        Sim::run(0, |rt| async move {
            let (orders, node) = (Orders::new(&rt), MemoryNode::new(&rt, 1_000).unwrap());
            let node = FaultNode::new(&rt, node, NodeFaults::new()).unwrap();
            let service = orders.under(&IdempotencyLayer::new(&rt, Arc::new(node.clone()), user));
            let (first, request) = (service.clone(), post("a", body));
            let first = rt.spawn(async move { ask(&first, request).await });
            rt.sleep(ms(50)).await;
            node.set_link(Link::Down);
            assert!(first.await.unwrap().starts_with("201 /1 "));
            rt.sleep(seconds(60 * 60)).await;
            node.set_link(Link::Up);
            rt.sleep(seconds(2)).await;
            assert_eq!(ask(&service, post("a", body)).await, repeat);
            assert_eq!(orders.count(), 1);
        });
    }
}

/// The node is lost just before a renewal, and for less than two thirds of the lease.
#[test]
fn a_short_loss_of_the_node_does_not_free_a_key() {
    for link in [Link::Down, Link::Silent] {
        Sim::run(0, |rt| async move {
            let (orders, node) = (Orders::new(&rt), MemoryNode::new(&rt, 1 << 20).unwrap());
            let other = orders.under(&IdempotencyLayer::new(&rt, node.client(), user));
            let lost = FaultNode::new(&rt, node, NodeFaults::new()).unwrap();
            let service = orders.under(&IdempotencyLayer::new(&rt, Arc::new(lost.clone()), user));
            let first = rt.spawn(async move { ask(&service, post("a", "slow")).await });
            rt.sleep(seconds(9)).await;
            lost.set_link(link);
            rt.sleep(seconds(18)).await;
            lost.set_link(Link::Up);
            rt.sleep(ms(4_500)).await;
            assert_eq!(ask(&other, post("a", "slow")).await, "409", "{link:?}");
            assert_eq!(first.await.unwrap(), "201 /1 order 1");
        });
    }
}

/// The connection to the node breaks after each request and each reply in turn, and comes back after 2 s.
#[test]
fn a_request_runs_once_wherever_the_node_is_lost() {
    for link in [Link::Down, Link::Silent] {
        for steps in 0..8 {
            Sim::run(steps, |rt| async move {
                let (orders, node) = (Orders::new(&rt), MemoryNode::new(&rt, 1 << 20).unwrap());
                let node = FaultNode::new(&rt, node, NodeFaults::new()).unwrap();
                let service =
                    orders.under(&IdempotencyLayer::new(&rt, Arc::new(node.clone()), user));
                node.cut_after(steps, link);
                let (clock, cut) = (rt.clone(), node.clone());
                let repair = rt.spawn(async move {
                    clock.sleep(seconds(2)).await;
                    cut.set_link(Link::Up);
                });
                let mut answers = Vec::new();
                while answers.len() < 100 {
                    answers.push(ask(&service, post("a", "book")).await);
                    rt.sleep(seconds(1)).await;
                }
                repair.await.unwrap();
                assert_eq!(orders.count(), 1, "{link:?} after {steps}: {answers:?}");
                let wrong =
                    |answer: &&String| !["503", "409", "201 /1 order 1"].contains(&answer.as_str());
                assert_eq!(answers.iter().find(wrong), None, "{link:?} after {steps}");
                // The lease is longer, but nothing runs that would need it.
                let late = answers[6..].iter().find(|answer| *answer != "201 /1 order 1");
                assert_eq!(late, None, "{link:?} after {steps}: {answers:?}");
            });
        }
    }
}

/// The clients need not wait for the end of the lease.
#[test]
fn a_request_that_failed_without_its_node_runs_again_when_it_is_back() {
    for (body, link) in [("503", Link::Down), ("error", Link::Down), ("503", Link::Silent)] {
        Sim::run(0, |rt| async move {
            let (orders, node) = (Orders::new(&rt), MemoryNode::new(&rt, 1 << 20).unwrap());
            let node = FaultNode::new(&rt, node, NodeFaults::new()).unwrap();
            let service = orders.under(&IdempotencyLayer::new(&rt, Arc::new(node.clone()), user));
            let (first, request) = (service.clone(), post("a", body));
            let first = rt.spawn(async move { ask(&first, request).await });
            rt.sleep(ms(50)).await;
            node.set_link(link);
            first.await.unwrap();
            rt.sleep(seconds(5)).await;
            node.set_link(Link::Up);
            rt.sleep(seconds(2)).await;
            ask(&service, post("a", body)).await;
            assert_eq!(orders.count(), 2, "{body}, {link:?}");
        });
    }
}

/// Nothing would keep a repeat from running too.
#[test]
fn without_its_node_no_request_runs() {
    Sim::run(0, |rt| async move {
        let orders = Orders::new(&rt);
        let node = FaultNode::new(&rt, MemoryNode::new(&rt, 1 << 20).unwrap(), NodeFaults::new());
        let node = node.unwrap();
        node.set_link(Link::Down);
        assert!(node.ping().await.is_err());
        let service = orders.under(&IdempotencyLayer::new(&rt, Arc::new(node.clone()), user));
        assert_eq!((ask(&service, post("a", "book")).await, orders.count()), ("503".to_owned(), 0));
        let mut without = post("a", "book");
        without.headers_mut().remove("idempotency-key");
        assert!(ask(&service, without).await.starts_with("201"));
        node.set_link(Link::Up);
        rt.sleep(seconds(1)).await;
        assert!(ask(&service, post("a", "book")).await.starts_with("201"));
    });
}

// Bills each customer's orders from a Redis stream in sequence. It needs mtaio-redis with the
// `streams` feature.
//
// If a customer's call hangs, that customer's later orders wait in the stage. The `lookahead` gives
// them room, so that other customers' orders can pass. After two timeouts in a row, the customer's
// circuit breaker opens. Their orders then fail immediately, and are retried later.
//
// The sequence holds only within one instance, and only for orders that succeed. Later orders
// overtake any order that fails or that the breaker rejects. `bill` must be idempotent, because a
// call that times out or is cancelled may already have charged the customer.
//
// Each rejection uses up an attempt. So after about 6 hours, a stuck customer's orders become dead
// letters. Their retries also count toward `max_retrying`. Alert on dead letters, and raise that
// limit for a long outage.
//
// The stage can hold one customer's whole backlog, up to the `lookahead`. `drain_within` must cover
// billing those orders one by one. Otherwise, a shutdown cancels the running call, and the
// remaining orders are redelivered.
//
// A full stage blocks all customers. The `lookahead` must hold the orders that stuck customers
// place during two timeouts. Here, 500 is enough for four such orders a second. A customer whose
// calls are slow, but don't time out, can fill any `lookahead`. `max_keys` must cover the active
// customers, since those beyond it share one breaker.

use std::time::Duration;

use mtaio::CancellationToken;
use mtaio::error::FlattenErr;
use mtaio::keyed::PerKey;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::policy::CircuitBreaker;
use mtaio::time::timeout;
use mtaio_redis::RedisNode;
use mtaio_redis::stream::{Consumer, Entry, FieldError};
use mtaio_tokio::{Tokio, shutdown_signal};

const TIMEOUT: Duration = Duration::from_mins(1);

struct Order {
    id: String,
    customer: String,
    cents: u64,
}

async fn decode(entry: Entry) -> Result<Order, FieldError> {
    let id = entry.original_id().to_owned();
    Ok(Order { id, customer: entry.text("customer")?.to_owned(), cents: entry.parse("cents")? })
}

/// Your work. Use `order.id` as an idempotency key.
async fn bill(order: Order) -> anyhow::Result<()> {
    println!("order {}: {} pays {} cents", order.id, order.customer, order.cents);
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    let stop = CancellationToken::new();
    stop.cancel_on(&rt, shutdown_signal()?);
    let node = RedisNode::builder("redis://localhost".parse()?).connect(&rt)?;
    let orders = Consumer::builder(&node, "orders", "billing").build(&rt)?;

    // A customer's breaker opens after two timeouts in a row.
    let breakers: PerKey<String, CircuitBreaker> =
        PerKey::builder(&rt).max_keys(10_000).build(|rt, _| {
            let breaker = CircuitBreaker::builder(rt).window(2).failure_rate(1.0);
            breaker.open_for(TIMEOUT).probes(1).build()
        })?;

    // Fails an order before it can queue behind a call that hangs.
    let known = breakers.clone();
    let admit = async move |order: Order| {
        let is_stuck = known.get(&order.customer)?.stats().is_rejecting;
        anyhow::ensure!(!is_stuck, "the customer's calls time out");
        Ok(order)
    };
    // The breaker counts only timeouts, not the errors that `bill` returns.
    let clock = rt.clone();
    let try_bill = async move |order: Order| {
        breakers.get(&order.customer)?.run(timeout(&clock, TIMEOUT, bill(order))).await?
    };

    let per_customer = Parallel::by_key(16, |order: &Order| order.customer.clone());
    let billing = pipeline::<anyhow::Error>()
        .then(decode)
        .skip(|_| true) // Dead-letters malformed entries. Errors in other stages are retried.
        .then(admit)
        .map_async(per_customer.lookahead(500), try_bill)
        .build()?;

    let run = billing.serve(&rt, &orders).until(&stop).drain_within(Duration::from_secs(8));
    println!("{} orders billed", run.await.into_result().flatten_err()?.finished);
    Ok(())
}

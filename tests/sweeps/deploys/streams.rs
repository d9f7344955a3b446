//! The rows about Redis Streams.

use std::rc::Rc;

use mtaio::GiveUp;
use mtaio::error::FlattenErr;
use mtaio::pipeline::{Parallel, pipeline};
use mtaio::queue::Overflow;
use mtaio_redis::stream::{Consumer, Entry, Publisher};

use super::app::Attempt;
use super::fleet::{Process, Release, SECOND, service};
use super::journal::{Fault, Outcome};
use super::limits::{connect, on_redis};

/// A release that publishes an order for each request, and bills the orders.
#[derive(Clone, Copy)]
struct Billing {
    group: &'static str,
    publishes_currency: bool,
    needs_currency: bool,
}

const OLD: Billing = Billing { group: "billing", publishes_currency: false, needs_currency: false };

impl Billing {
    fn release(self) -> Release {
        Rc::new(move |process| {
            let node = connect(&process.host)?;
            let orders = Consumer::builder(&node, "orders", self.group);
            let orders = orders.lease(5 * SECOND).poll_interval(2 * SECOND).build(&process.host)?;

            let biller = process.clone();
            let bill = move |order: Entry| self.bill(order, biller.clone());
            let billing = pipeline::<anyhow::Error>().map_async(Parallel::unordered(4), bill);
            let billing = billing.build()?;
            let Process { host, stop, .. } = process.clone();
            process.spawn(Box::pin(async move {
                drop(billing.serve(&host, &orders).until(&stop).await.into_result().flatten_err()?);
                Ok(())
            }));

            let publisher = Publisher::new(&node, "orders", Overflow::Error(1_000))?;
            let process = process.clone();
            Ok(service(async move |request| {
                let mut fields = vec![("order", request.to_string())];
                fields.extend(self.publishes_currency.then(|| ("currency", "EUR".to_owned())));
                process.expect(request, "bill");
                publisher.publish(fields).await?;
                Ok(())
            }))
        })
    }

    fn bill(self, order: Entry, process: Process) -> Attempt {
        Box::pin(async move {
            if self.needs_currency {
                order.text("currency").map_err(GiveUp::new)?;
            }
            process.perform(order.parse("order")?, "bill").await;
            Ok(())
        })
    }
}

/// Also returns the number of dead letters.
fn deploy(releases: &[Billing]) -> (Outcome, usize) {
    let dead_letters = std::cell::Cell::new(0);
    let outcome = on_redis(async |fleet| {
        fleet.deploy(&Vec::from_iter(releases.iter().map(|billing| billing.release()))).await?;

        let host = fleet.net.host("operator");
        let orders = Consumer::builder(&connect(&host)?, "orders", OLD.group).build(&host)?;
        dead_letters.set(dead_letters.get() + orders.dead(None, 100).await?.len());
        Ok(())
    });
    (outcome, dead_letters.get())
}

#[test]
fn a_field_must_be_published_before_a_consumer_needs_it() {
    let publishes = Billing { publishes_currency: true, ..OLD };
    let needs = Billing { needs_currency: true, ..publishes };
    deploy(&[OLD, publishes, needs]).0.assert_safe();

    let (in_one_deploy, dead_letters) = deploy(&[OLD, needs]);
    in_one_deploy.assert_has(Fault::Lost, "bill");
    assert!(dead_letters > 0);
}

#[test]
fn another_group_processes_the_whole_stream_again() {
    let (outcome, _) = deploy(&[OLD, Billing { group: "invoicing", ..OLD }]);
    outcome.assert_has(Fault::Repeated, "bill");
    assert!(outcome.findings.iter().any(|finding| finding.request == 0));
}

//! A client for two stock servers on the simulated network.

use std::time::Duration;

use http::Request;
use http_body_util::BodyExt;
use mtaio::Network;
use mtaio::time::timeout;
use mtaio_http::{ClientLayer, ClientService};
use mtaio_hyper::Client;
use mtaio_test::callers::Callers;

use super::upstream::{BODIES, serve};
use crate::jobs::simulated::{net, simulate, sleep};
use crate::support::sweeps::assert_overload_ends_at_a_light_load;
use crate::support::{Capacity, Fault, MINUTE, SECOND, Service};

const FIRST: Service = Service("stock-a");
const SECOND_CHOICE: Service = Service("stock-b");

fn client(rt: &impl Network) -> anyhow::Result<ClientService<Client>> {
    let layer = ClientLayer::new(rt)?.upstreams(["http://stock-a", "http://stock-b"])?;
    Ok(layer.wrap(Client::new(rt)))
}

async fn print_stock(rt: &impl Network, client: &ClientService<Client>) -> anyhow::Result<()> {
    let response = client.send(Request::get("/items/7").body(String::new())?).await?;
    anyhow::ensure!(response.status().is_success(), "status {}", response.status());
    let body = timeout(rt, Duration::from_secs(10), response.collect()).await??;
    println!("{:?}", body.to_bytes());
    Ok(())
}

#[test]
fn requests_avoid_a_server_during_each_outage_and_return_afterwards() {
    simulate(async || {
        serve(FIRST);
        serve(SECOND_CHOICE);
        let rt = net().host("shop");
        let client = client(&rt)?;
        let calls_to_the_first = async || {
            let before = FIRST.called().len();
            for _ in 0..30 {
                print_stock(&rt, &client).await.unwrap();
                sleep(SECOND).await;
            }
            FIRST.called().len() - before
        };

        for fault in [Fault::Hang, Fault::Fail] {
            FIRST.start_incident(fault);
            let calls = calls_to_the_first().await;
            assert!((1..15).contains(&calls), "{fault:?}: {calls} calls");

            FIRST.recover();
            sleep(10 * MINUTE).await;
            assert_eq!(calls_to_the_first().await, 30, "{fault:?}");
        }
        Ok(())
    });
}

#[test]
fn a_404_or_a_body_that_hangs_fails_only_its_own_request() {
    simulate(async || {
        serve(FIRST);
        let rt = net().host("shop");
        let client = client(&rt)?;
        for (service, fault) in [(BODIES, Fault::Hang), (FIRST, Fault::Reject)].repeat(2) {
            service.start_incident(fault);
            assert!(print_stock(&rt, &client).await.is_err(), "{fault:?}");
            service.recover();
            print_stock(&rt, &client).await?;
        }
        Ok(())
    });
}

#[test]
fn a_host_that_hangs_is_avoided_although_callers_leave_after_two_seconds() {
    simulate(async || {
        serve(FIRST);
        serve(SECOND_CHOICE);
        let rt = net().host("shop");
        let client = client(&rt)?;

        let callers = Callers { every: SECOND, leave_after: 2 * SECOND, during: 2 * MINUTE };
        let call = async |_| print_stock(&rt, &client).await;
        for _ in 0..2 {
            FIRST.start_incident(Fault::Hang);
            let tally = callers.run(&rt, call).await.arrived(20 * SECOND..);
            assert!(tally.served >= 85, "only probes should be lost: {tally:?}");

            FIRST.recover();
            let before = FIRST.succeeded().len();
            callers.run(&rt, call).await.assert_served(..);
            assert!(FIRST.succeeded().len() > before + 30, "traffic should return");
        }
        Ok(())
    });
}

#[test]
fn failovers_do_not_sustain_an_overload_of_both_servers() {
    simulate(async || {
        let each = Capacity { concurrency: 1, latency: SECOND / 2 };
        for server in [FIRST, SECOND_CHOICE] {
            serve(server);
            server.set_capacity(each);
        }
        let rt = net().host("shop");
        let client = client(&rt)?;

        let both = Capacity { concurrency: 2, ..each };
        assert_overload_ends_at_a_light_load(&rt, both, async |_| print_stock(&rt, &client).await)
            .await;
        Ok(())
    });
}

//! The price service with its own `fetch_price`, and a supplier that rejects some names.

use mtaio_test::callers::Callers;

use super::tutorial::mtaio_tokio::{self, StrictTokio};
use super::tutorial::{response, tokio};
use crate::support::{Service, tracing_subscriber};

recipe!("examples/recipes/tutorial_prices.rs");

/// Is called for each name that gets a 400.
const REJECTIONS: Service = Service("rejections");

#[tokio::test(start_paused = true)]
async fn new_names_that_get_a_400_are_not_retried_and_fail_no_other_lookup() {
    tokio::spawn(main());
    let ask = async |item: String| {
        anyhow::ensure!(response(&item).await.starts_with("HTTP/1.0 200 "));
        Ok(())
    };
    let clients = Callers { every: SECOND, leave_after: 2 * SECOND, during: 90 * SECOND };
    let scanner = Callers { every: SECOND / 2, ..clients };

    let bad = scanner.run(&StrictTokio, async |number| ask(format!("bad{number}")).await);
    let good = clients.run(&StrictTokio, async |number| ask(format!("tea{number}")).await);
    let (bad, good) = futures::join!(bad, good);
    assert_eq!((good.arrived(..).served, bad.arrived(..).served), (90, 0));
    assert_eq!(REJECTIONS.called().len(), 180);
}

/// Responds from memory, so that the clock can be paused.
mod reqwest {
    pub(super) struct Client;
    pub(super) struct Request(String);

    impl Client {
        pub(super) const fn new() -> Self {
            Self
        }

        pub(super) const fn get(&self, url: String) -> Request {
            Request(url)
        }
    }

    impl Request {
        pub(super) async fn send(self) -> anyhow::Result<reqwest::Response> {
            let mut response = http::Response::builder();
            if self.0.contains("/bad") {
                super::REJECTIONS.call(0).await?;
                response = response.status(400);
            }
            Ok(response.body("4")?.into())
        }
    }
}

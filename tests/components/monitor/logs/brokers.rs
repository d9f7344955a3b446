//! A broker's errors and lost messages are logged at a bounded rate.

use std::sync::Arc;

use mtaio::pipeline::{Broker, BrokerSource, Reply, pipeline};
use mtaio::{CancellationToken, GiveUp, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::ms;

use super::logged;

/// Fails a quarter of its calls, so that errors and successes alternate.
struct Flaky(Sim);

impl Broker for Flaky {
    type Message = ();
    type Error = Box<dyn std::error::Error + Send + Sync>;

    async fn fetch(&self, _: usize) -> Result<Vec<()>, Self::Error> {
        self.0.sleep(ms(10)).await;
        if !self.0.entropy().is_multiple_of(4) { Ok(vec![()]) } else { Err("no\nroute".into()) }
    }

    fn attempt(&self, (): &()) -> u32 {
        1
    }

    async fn reply(&self, (): &(), _: Reply<'_>) -> Result<(), Self::Error> {
        if !self.0.entropy().is_multiple_of(4) {
            Ok(())
        } else {
            Err(GiveUp::new("no\nchannel").into())
        }
    }
}

#[test]
fn errors_and_losses_are_logged_every_ten_seconds() {
    let (lines, _) = logged(async |rt: Sim| {
        let source = BrokerSource::builder(Flaky(rt.clone())).build(&rt).unwrap();
        let stop = CancellationToken::new();
        stop.cancel_on(&rt, rt.sleep(ms(28_000)));

        let work = pipeline::<String>().map(|_: Arc<()>| ()).build().unwrap();
        let report = work.serve(&rt, &source).until(&stop).await;
        assert!(report.lost > 50, "{report:?}");
    });

    let count = |text| lines.iter().filter(|line| line.contains(text)).count();
    assert_eq!(count("a call to a broker failed"), 3, "{lines:#?}");
    assert_eq!(count("lease or reply was lost"), 3, "{lines:#?}");
    assert_eq!((lines.len(), count("\n")), (6, 0), "{lines:#?}");
}

//! The `tracing` layer, in front of the writer for an HTTP API.

use std::assert_matches;
use std::cell::{Cell, RefCell};

use futures::future::BoxFuture;
use futures::{FutureExt, future};
use tokio::time::sleep;

use super::conditions::{SINK, assert_stored};
use crate::support::{Fault, MINUTE, SECOND, finish};

recipe!("examples/recipes/writer_logs.rs", log_writer, serve);

type Program = fn() -> BoxFuture<'static, anyhow::Result<()>>;

thread_local! {
    static SERVE: Cell<Program> = const { Cell::new(|| _serve().boxed()) };
    static WRITER: RefCell<Option<BatchWriter<String>>> = const { RefCell::new(None) };
    static SHIPPED: RefCell<Vec<String>> = RefCell::default();
}

/// Makes `init` install the subscriber for this test only, and leaves out the timestamps.
mod tracing_subscriber {
    pub(super) use tracing_subscriber::{filter, registry};

    pub(super) mod fmt {
        use tracing_subscriber::fmt::Layer;
        use tracing_subscriber::fmt::format::{DefaultFields, Format, Full};

        pub(crate) fn layer<S>() -> Layer<S, DefaultFields, Format<Full, ()>> {
            Layer::new().without_time()
        }
    }

    pub(super) mod prelude {
        pub(crate) use tracing_subscriber::layer::{Layer, SubscriberExt};

        pub(crate) trait Init: tracing::Subscriber + Send + Sync + Sized {
            fn init(self) {
                std::mem::forget(mtaio_test::log::set_subscriber(self));
            }
        }

        impl<S: tracing::Subscriber + Send + Sync> Init for S {}
    }
}

async fn serve() -> anyhow::Result<()> {
    SERVE.get()().await
}

/// Without a writer from the test, it returns one whose client logs each request.
fn log_writer(rt: &Tokio) -> anyhow::Result<BatchWriter<String>> {
    let upload = async |lines: Vec<String>| {
        tracing::info!(target: "hyper_util::client::legacy", "connecting");
        tracing::info!(target: "rustls::client", "resuming a session");
        SINK.write(lines.len() as u64, || SHIPPED.with_borrow_mut(|all| all.extend(lines))).await
    };
    let is_invalid = |error: &anyhow::Error| mtaio::GiveUp::is_in(error.as_ref());
    let logging = || BatchWriter::builder(rt, 500).name("logs").build(upload, is_invalid);
    Ok(WRITER.take().map_or_else(logging, Ok)?)
}

fn shipped(text: &str) -> usize {
    SHIPPED.with_borrow(|lines| lines.iter().filter(|line| line.contains(text)).count())
}

#[tokio::test(start_paused = true)]
async fn the_program_ships_its_line() {
    finish(main()).await.unwrap();
    let lines = SHIPPED.take();
    assert_matches!(&lines[..], [line] if line.ends_with(": paid order=7\n"), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn an_idle_service_uploads_nothing_although_its_client_logs() {
    SERVE.set(|| _serve().then(|_| sleep(10 * MINUTE)).map(Ok).boxed());
    finish(main()).await.unwrap();
    assert_eq!(SINK.called(), [1]);
}

#[tokio::test(start_paused = true)]
async fn the_writers_own_warnings_cause_at_most_one_request_a_minute() {
    SINK.start_incident(Fault::Reject);
    SERVE.set(|| _serve().then(|_| sleep(60 * MINUTE)).map(Ok).boxed());
    finish(main()).await.expect("lost logs should not change the exit code");
    assert!(SINK.called().len() <= 63, "{:?}", SINK.called());
}

#[tokio::test(start_paused = true)]
async fn the_last_lines_before_a_panic_are_shipped() {
    SERVE.set(|| _serve().map(|_| panic!("out of stock")).boxed());
    finish(main()).await.unwrap_err();
    assert_eq!((shipped("paid"), shipped("out of stock")), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn the_services_error_is_shipped_and_returned() {
    SERVE.set(|| future::err(anyhow::anyhow!("the port is in use")).boxed());
    assert_eq!(finish(main()).await.unwrap_err().to_string(), "the port is in use");
    assert_eq!(shipped("the port is in use"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_flood_never_blocks_the_service_and_its_loss_is_reported() {
    SINK.hang_once();
    SERVE.set(|| {
        (0..10_050).for_each(|_| tracing::info!("flood"));
        sleep(5 * MINUTE).map(Ok).boxed()
    });
    finish(main()).await.unwrap();
    assert_eq!(shipped("flood"), 10_000);
    assert!(shipped("rejected") > 0, "the shipped logs should show the gap");
}

#[tokio::test(start_paused = true)]
async fn with_the_http_writer_no_line_is_lost_in_outages() {
    async fn log_through_incidents() -> anyhow::Result<()> {
        let faults = [Fault::Fail, Fault::Hang, Fault::Throttle(MINUTE)].repeat(2);
        for (first, fault) in (0..).step_by(600).zip(faults) {
            SINK.start_incident(fault);
            for number in first..first + 600 {
                tracing::info!(target: "shop", "{number}");
                sleep(SECOND / 10).await;
            }
            SINK.recover();
            sleep(2 * MINUTE).await;
        }
        Ok(())
    }

    WRITER.set(Some(super::http_api::start()));
    SERVE.set(|| log_through_incidents().boxed());
    finish(main()).await.unwrap();
    assert_stored(0..3_600);
}

use std::assert_matches;

use futures_util::stream;
use mtaio::pipeline::{PipelineError, Stage, pipeline};
use mtaio_threads::{Counter, check, on_threads, race};

/// A stage that fails unless it is set up, used and closed in that order.
#[derive(Clone, Default)]
struct Connection {
    setups: Counter,
    closes: Counter,
}

impl Connection {
    fn is_open(&self) -> bool {
        self.setups.get() > self.closes.get()
    }
}

impl Stage<u32> for Connection {
    type Out = u32;
    type Err = String;

    async fn setup(&self) -> Result<(), String> {
        assert!(!self.is_open());
        self.setups.increment();
        Ok(())
    }

    async fn process(&self, item: u32) -> Result<u32, String> {
        assert!(self.is_open());
        Ok(item)
    }

    async fn close(&self) -> Result<(), String> {
        assert!(self.is_open());
        self.closes.increment();
        Ok(())
    }
}

#[test]
fn overlapping_runs_keep_a_stage_open_until_the_last_one_ends() {
    check(async |rt| {
        let connection = Connection::default();
        let pipeline = pipeline::<String>().then(connection.clone()).build()?;

        let outputs = on_threads([1, 2], async |item| {
            pipeline.run(&rt, stream::iter([item])).collect().await.0
        });
        assert_eq!(outputs, [[1], [2]]);
        assert!(!connection.is_open());
        Ok(())
    });
}

#[test]
fn calls_racing_with_a_shutdown_finish_first_or_are_rejected() {
    check(async |rt| {
        let connection = Connection::default();
        let pipeline = pipeline::<String>().then(connection.clone()).build()?;
        let opened = pipeline.open(&rt).await.map_err(String::from)?;
        let call = async |item| match opened.process(item).await {
            Ok(out) => assert_eq!(out, item),
            Err(error) => assert_matches!(error, PipelineError::ShutDown),
        };

        race!(call(1).await, call(2).await, {
            opened.shutdown().await.unwrap();
            assert!(!connection.is_open());
        });
        Ok(())
    });
}

#[test]
fn concurrent_shutdowns_both_wait_for_the_close() {
    check(async |rt| {
        let connection = Connection::default();
        let pipeline = pipeline::<String>().then(connection.clone()).build()?;
        let opened = pipeline.open(&rt).await.map_err(String::from)?;
        let shutdown = async || {
            opened.shutdown().await.unwrap();
            assert!(!connection.is_open());
        };

        race!(drop(opened.process(1).await), shutdown().await, shutdown().await);
        Ok(())
    });
}

#[test]
fn one_of_two_guards_that_shut_down_together_closes_the_stage() {
    check(async |rt| {
        let connection = Connection::default();
        let pipeline = pipeline::<String>().then(connection.clone()).build()?;
        let guards = [pipeline.open(&rt).await.unwrap(), pipeline.open(&rt).await.unwrap()];

        on_threads(guards.each_ref(), async |guard| {
            guard.process(1).await.unwrap();
            guard.shutdown().await.unwrap();
        });
        assert_eq!((connection.setups.get(), connection.closes.get()), (1, 1));
        Ok(())
    });
}

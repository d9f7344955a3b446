use futures_util::stream;
use mtaio::pipeline::{Stage, pipeline};
use mtaio_threads::{Counter, check, on_threads};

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

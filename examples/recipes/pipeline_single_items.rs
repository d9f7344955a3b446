// Opens a pipeline once, and processes single items, as a request or event handler does. A stage
// that needs setup or a final flush implements the `Stage` trait.

use mtaio::error::FlattenErr;
use mtaio::pipeline::{BoxOpened, Stage, pipeline};
use mtaio_tokio::Tokio;

struct AddTax {
    percent: u64,
}

impl Stage<u64> for AddTax {
    type Out = u64;
    type Err = anyhow::Error;

    async fn process(&self, cents: u64) -> anyhow::Result<u64> {
        anyhow::ensure!(cents > 0, "nothing to pay");
        Ok(cents + cents * self.percent / 100)
    }

    /// Runs once, after the last item. `setup` runs before the first.
    async fn close(&self) -> anyhow::Result<()> {
        println!("flushing the tax log");
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let rt = Tokio::current()?;
    // Give each handler a clone. The parameters are the input, the output and the error.
    let checkout: BoxOpened<u64, u64, anyhow::Error> =
        pipeline::<anyhow::Error>().then(AddTax { percent: 20 }).open(&rt).await?;

    assert_eq!(checkout.process(1_000).await.flatten_err()?, 1_200);
    assert_eq!(checkout.process(0).await.flatten_err().unwrap_err().to_string(), "nothing to pay");

    // If you only drop an open pipeline, the process can exit before the stages flush.
    checkout.shutdown().await.flatten_err()
}

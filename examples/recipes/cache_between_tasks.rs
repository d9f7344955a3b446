// Shares a cache between tasks, as a server does. Each task gets a clone, and all clones have the
// same entries.

use std::time::Duration;

use mtaio::error::FlattenErr;
use mtaio::time::timeout;
use mtaio::{ConfigError, TtlCache};
use mtaio_tokio::Tokio;

#[derive(Clone)]
struct Users {
    rt: Tokio,
    cache: TtlCache<u32, String>,
}

impl Users {
    fn new(rt: &Tokio) -> Result<Self, ConfigError> {
        let cache = TtlCache::<u32, String>::builder(10_000); // Entries.
        let cache = cache.default_ttl(Duration::from_mins(1)).build(rt)?;
        Ok(Self { rt: rt.clone(), cache })
    }

    async fn get(&self, id: u32) -> anyhow::Result<String> {
        // Without a timeout, the caller of a query that hangs would wait forever.
        let load = async || timeout(&self.rt, Duration::from_secs(5), load_user(id)).await?;
        Ok(self.cache.get_or_load(&id, load).await.flatten_err()?)
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let users = Users::new(&Tokio::current()?)?;
    let (one, two) = tokio::join!(users.get(7), users.get(7)); // Both share one load.
    assert_eq!((one?, two?), ("user 7".to_owned(), "user 7".to_owned()));
    assert_eq!(users.cache.stats().loads, 1);
    Ok(())
}

async fn load_user(id: u32) -> anyhow::Result<String> {
    tokio::time::sleep(Duration::from_millis(5)).await; // Your database.
    Ok(format!("user {id}"))
}

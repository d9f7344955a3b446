//! What an idle queue costs on Redis.

use std::time::Duration;

use mtaio_tokio::Tokio;
use tokio::time::sleep;

use crate::load::{self, WORKERS};
use crate::plain_load::redis_jobs;
use crate::store::{queue, start_redis};
use crate::table::{Row, Target};
use crate::{Options, Outcome};

/// Counts commands, including those inside scripts. One window suffices, since the count doesn't depend on the machine.
pub(crate) async fn commands(options: &Options) -> Outcome<Vec<Row>> {
    // It has to cover the workers' slowest poll.
    let window = Duration::from_secs(if options.quick { 10 } else { 20 });
    let server = start_redis()?;
    let instances = [queue(redis_jobs(&Tokio::current()?, &server.url())?)?];
    let mut admin = redis::Client::open(server.url())?.get_multiplexed_async_connection().await?;
    let observe = async {
        sleep(Duration::from_secs(1)).await;
        redis::cmd("CONFIG").arg("RESETSTAT").exec_async(&mut admin).await?;
        sleep(window).await;
        let stats: String = redis::cmd("INFO").arg("commandstats").query_async(&mut admin).await?;
        // This job shows that the workers were alive.
        instances[0].push(&String::new()).await?;
        Outcome::Ok(stats)
    };
    let (_, stats) = futures::try_join!(load::run(&instances, WORKERS, 1), observe)?;
    let lines = stats.lines().filter(|line| !line.starts_with("cmdstat_config"));
    let calls = lines.filter_map(|line| line.split_once(":calls=")?.1.split(',').next());
    let calls = calls.map(str::parse::<f64>).sum::<Result<f64, _>>()?;
    let row = Row::new("commands per second", vec![calls / window.as_secs_f64()]);
    Ok(vec![row.target(Target::AtMost(2.0))])
}

// Shows that a call can time out after a stall, although its reply has arrived. It needs futures
// and mtaio-sim.
//
// The seed decides whether the host's timers or its sockets come first afterwards, so try several
// seeds.

use std::time::Duration;

use futures::{AsyncReadExt, AsyncWriteExt};
use mtaio::RuntimeExt;
use mtaio::time::timeout;
use mtaio_sim::{Sim, net::Net};

async fn times_out(rt: Sim) -> anyhow::Result<bool> {
    let net = Net::new(&rt);
    let listener = net.host("prices").listen(80)?;
    let api = net.host("api");
    let mut client = api.connect("prices:80").await?;
    let (mut server, _) = listener.accept().await?;

    let clock = api.clone();
    let call = api.spawn(async move {
        timeout(&clock, Duration::from_secs(1), client.read_exact(&mut [0; 2])).await
    });
    rt.sleep(Duration::from_millis(40)).await;

    api.stall(Duration::from_mins(1));
    server.write_all(b"42").await?; // The reply arrives in time.
    Ok(call.await?.is_err())
}

fn main() -> anyhow::Result<()> {
    let results = (0..10).map(|seed| Sim::run(seed, times_out));
    let timeouts = results.collect::<anyhow::Result<Vec<_>>>()?;
    assert!(timeouts.contains(&true) && timeouts.contains(&false));
    Ok(())
}

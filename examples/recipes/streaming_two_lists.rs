// Two `Endpoints` for the same servers: one for chats, and one for calls that don't stream.
//
// Each `Endpoints` counts only its own calls, so it can choose a server that another list keeps
// busy. Each server therefore has one limiter for both lists. While all servers are busy, a call
// waits for the first free slot. Limit that wait with the policy's `deadline`.

use std::time::Duration;

use mtaio::limit::ConcurrencyLimiter;
use mtaio::policy::Endpoints;

#[derive(Clone)]
struct Server {
    host: &'static str,
    slots: ConcurrencyLimiter,
}

/// Returns the lists for chats and for embeddings.
fn lists(rt: &impl mtaio::Runtime) -> anyhow::Result<[Endpoints<Server>; 2]> {
    let servers = [
        Server { host: "a.example", slots: ConcurrencyLimiter::new(rt, 4)? },
        Server { host: "b.example", slots: ConcurrencyLimiter::new(rt, 4)? },
    ];
    let list = || {
        Endpoints::least_busy(servers.clone())
            .configure(|server, endpoint| Ok(endpoint.concurrency_limit(&server.slots)))
            .max_wait(Duration::from_millis(10)) // Then a call tries the next server.
            .timeout(Duration::from_secs(10))
    };
    Ok([list().probe_streams_for(Duration::from_secs(150)).build(rt)?, list().build(rt)?])
}

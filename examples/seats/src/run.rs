use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Network, ResourceScope, RuntimeExt};
use mtaio_hyper::Server;
use neutral_client::Connect;

use crate::routes::router;
use crate::{Args, Service, self_test};

/// How long requests in flight get at shutdown.
const DRAIN: Duration = Duration::from_secs(3);

/// How long the resources get to close. With `DRAIN`, that is within Docker's 10 s, so extend the
/// grace period by `--pause`.
const CLOSE: Duration = Duration::from_secs(6);

/// Runs the service according to the command line: until `signal`, or through its self-test.
///
/// # Errors
///
/// If an option is invalid, the port is taken, the self-test fails, the server ends early, or a
/// task fails or is cut off during the shutdown.
pub async fn run(rt: &impl Network, signal: impl Future) -> Result<(), Box<dyn Error>> {
    let (args, stop) = (Args::read()?, CancellationToken::new());

    // The scope closes resources in reverse order.
    let scope = ResourceScope::new(rt).close_within(CLOSE)?;
    let outcome = scope.run(async |scope| {
        let service = Service::open(rt, scope)?;
        let server = Server::bind(rt, args.address())?;
        let address = server.local_addr();
        println!("serving on {address}");
        let (tasks, closing) = (Supervisor::new(rt, &stop), CancellationToken::new());
        tasks.try_spawn_once("http server", server.serve(router(rt, &service, &stop)?, &closing));
        let statistics = service.statistics(rt, &stop);
        tasks.spawn("statistics", move || statistics.clone().print_every_minute());
        if args.end_server {
            closing.cancel();
        }

        if args.serve.is_some() {
            // If the shutdown hangs, another Ctrl-C ends the process.
            stop.run_until_cancelled(signal).await;
            stop.cancel(); // `/ready` returns 503 from now on.
            rt.sleep(args.pause).await;
        } else {
            self_test(rt, &service, connector(rt.clone(), address), &stop).await?;
        }
        closing.cancel();
        tasks.shutdown(DRAIN).await?;
        println!("no requests in flight");
        Ok::<_, Box<dyn Error>>(())
    });
    outcome.await.into_value()??;
    println!("closed");
    Ok(())
}

fn connector(rt: impl Network, address: SocketAddr) -> impl Connect + Clone {
    move || {
        let rt = rt.clone();
        async move { rt.dial(&address.ip().to_string(), address.port()).await }
    }
}

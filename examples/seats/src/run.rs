use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join;
use mtaio::{CancellationToken, Network, ResourceScope};
use mtaio_http::server::DrainLayer;
use mtaio_hyper::Server;
use neutral_client::Connect;

use crate::routes::router;
use crate::{Args, Service, self_test};

/// How long the whole shutdown may take without `--pause`. That is within Docker's 10 s.
const BUDGET: Duration = Duration::from_secs(9);

/// Runs the service according to the command line: until `signal`, or through its self-test.
///
/// # Errors
///
/// If an option is invalid, the port is taken, the self-test fails, the server ends early, or a
/// task fails or is cut off during the shutdown.
pub async fn run(
    rt: &impl Network,
    signal: impl Future<Output = ()>,
) -> Result<(), Box<dyn Error>> {
    let args = Args::read()?;
    // The server gets just under half of the budget, and may pause for half of its time.
    let budget = BUDGET.max(args.pause.saturating_mul(5));

    // The scope stops its tasks and closes its resources in reverse order.
    let outcome = ResourceScope::new(rt).run(async |scope| {
        let service = Service::open(rt, scope)?;
        scope.add_task("statistics", |stop| service.statistics(rt, &stop).print_every_minute());

        let router = router(rt, &service)?;
        let server = Server::bind(rt, args.address())?;
        let address = server.local_addr();
        println!("serving on {address}");
        scope.add_task("http server", |stop| {
            let drain = DrainLayer::new(rt, &stop, "/ready", args.pause);
            let close = drain.delayed_token();
            if args.end_server {
                close.cancel();
            }
            server.serve(router.layer(drain), &close)
        });

        if args.serve.is_some() {
            // If the shutdown hangs, another Ctrl-C ends the process.
            scope.serve_until(signal, budget).await;
            return Ok(());
        }

        // The self-test stands in for the signal. Either side stops when the other one ends.
        let stop = CancellationToken::new();
        let serving = async {
            let _guard = stop.clone().drop_guard();
            scope.serve_until(stop.cancelled(), budget).await;
        };
        let testing = async {
            let _guard = stop.clone().drop_guard();
            self_test(rt, &service, connector(rt.clone(), address), &stop).await
        };
        join(serving, testing).await.1?;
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

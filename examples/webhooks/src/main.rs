//! The service on tokio, or on smol with `--runtime smol`:
//!
//! ```text
//! ADMIN_PASSWORD=<secret> cargo run -p webhooks
//! curl -d '{"event": "1", "customer": "ada", "url": "http://localhost:9000", "body": "hi"}' \
//!     -H 'content-type: application/json' http://localhost:8080/events
//! ```
//!
//! The admin page is at `http://localhost:8080/admin`. README.md explains how to run several replicas.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, io};

use lexopt::{Arg, Parser, ValueExt};
use mtaio::settings::{SettingsFile, WithRest};
use mtaio::{Network, ResourceScope};
use mtaio_hyper::Server;
use webhooks::{AnyError, Service, Webhooks};

const SETTINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/webhooks.toml");

fn main() -> Result<(), AnyError> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();

    let (mut path, mut runtime) = (PathBuf::from(SETTINGS), "tokio".to_owned());
    let mut parser = Parser::from_env();
    while let Some(arg) = parser.next()? {
        match arg {
            Arg::Long("runtime") => runtime = parser.value()?.string()?,
            Arg::Value(value) => path = value.into(),
            other => return Err(other.unexpected().into()),
        }
    }
    match &*runtime {
        "tokio" => mtaio_tokio::block_on(async |rt| {
            run(&rt, &path, mtaio_tokio::shutdown_signal()?).await
        })?,
        "smol" => {
            mtaio_smol::block_on(async |rt| run(&rt, &path, mtaio_smol::shutdown_signal()?).await)?
        }
        _ => Err(format!("invalid `--runtime`: {runtime}, expected `tokio` or `smol`").into()),
    }
}

async fn run(
    rt: &impl Network,
    path: &Path,
    signal: impl Future<Output = ()>,
) -> Result<(), AnyError> {
    let parse = |text: &str| toml::from_str::<WithRest<Service>>(text);
    let (settings, service) = SettingsFile::open_with(path, parse)?;
    let service = service.current();
    service.migrate(rt).await?;
    let hooks = Webhooks::open(rt, &settings.current(), &service)?;

    let mut routes = hooks.routes();
    match env::var("ADMIN_PASSWORD") {
        Ok(password) => routes = routes.merge(hooks.admin_routes(&password)?),
        Err(_) => eprintln!("the admin pages are off: set ADMIN_PASSWORD to serve them"),
    }

    let server = Server::bind(rt, &service.listen)?;
    println!("listening on {}", server.local_addr());

    // The server stops first, and then the workers.
    let service = ResourceScope::new(rt).run(async |scope| {
        scope.add_task("workers", |stop| async move { hooks.deliver(&stop).await });
        scope.add_task("server", |stop| server.serve(routes, &stop));
        scope.serve_until(signal, Duration::from_secs(25)).await;
    });
    Ok(service.await.into_value()?)
}

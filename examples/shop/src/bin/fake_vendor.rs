//! Runs the stand-in vendor on the address in its argument, or on 127.0.0.1:8081.

use mtaio::CancellationToken;
use mtaio_hyper::Server;
use shop::fake_vendor::FakeVendor;

fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init();
    let address = std::env::args().nth(1).unwrap_or("127.0.0.1:8081".into());

    mtaio_tokio::block_on(async |rt| {
        let server = Server::bind(&rt, address)?;
        tracing::info!("listening on {}", server.local_addr());
        Ok(server.serve(FakeVendor::default().routes(), &CancellationToken::new()).await?)
    })?
}

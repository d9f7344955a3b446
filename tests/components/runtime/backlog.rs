//! Clients that connect before the server accepts them.

use std::fs;

use mtaio::time::timeout;
use mtaio::{Accept, Network};
use mtaio_test::LONG;

async fn connect_without_accepting(rt: impl Network) -> anyhow::Result<()> {
    // Enough to exceed std's 128, and few enough for the usual limit on open files.
    let allowed = fs::read_to_string("/proc/sys/net/core/somaxconn");
    let count = allowed.map_or(Ok(128), |allowed| allowed.trim().parse::<usize>())?.min(200);

    let listener = rt.bind(([127, 0, 0, 1], 0).into())?;
    let port = listener.local_addr()?.port();
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(timeout(&rt, LONG, rt.dial("127.0.0.1", port)).await??);
    }

    for _ in clients {
        timeout(&rt, LONG, listener.accept()).await??;
    }
    Ok(())
}

#[test]
fn more_than_128_clients_can_wait_to_be_accepted() -> anyhow::Result<()> {
    mtaio_tokio::block_on(connect_without_accepting)??;
    mtaio_smol::block_on(connect_without_accepting)?
}

// Accepts up to 1,000 connections at a time. `spawn` never waits, so tasks would pile up if they
// arrived faster than they finish. `try_spawn_when_ready` first waits for a free permit.
//
// It also needs tokio's `io-util` and `net` features.

use std::time::Duration;

use mtaio::{Runtime, RuntimeExt, TaskExecutor};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

async fn serve(rt: &impl Runtime, listener: TcpListener) -> anyhow::Result<()> {
    let connections = TaskExecutor::new(rt)
        .limit(1_000)?
        .on_failure(|task, reason| eprintln!("{task}: {reason}"));
    loop {
        let mut socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            // "Too many open files" is temporary, and returning would cancel the open connections.
            Err(error) => {
                eprintln!("accept failed: {error}");
                rt.sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let respond = async move { socket.write_all(b"hello").await };
        connections.try_spawn_when_ready("connection", respond).await?;
    }
}

// Runs tokio code that is generic over its I/O stream on a simulated host. The host gets a paused
// tokio runtime, whose clock advances in step with the simulator. It needs `mtaio-sim`, tokio's
// `io-util` and `test-util` features, and `tokio-util` with `compat`.
//
// This approach has limitations that don't apply to code written for `Runtime`:
//
// - tokio runs its own tasks in one fixed order, so seeds don't find races between them, and
//   reports don't name them.
// - Each virtual millisecond costs CPU time even when the host is idle, and adds up to a
//   millisecond of latency.
// - `tokio::net` still can't reach the simulated network. `watch`, `Barrier` and `select!` without
//   `biased;` are still nondeterministic.

use std::io;
use std::time::Duration;

use mtaio::{Runtime, RuntimeExt};
use mtaio_sim::net::{Host, Net};
use mtaio_sim::{Explore, Sim};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::compat::FuturesAsyncReadCompatExt;

/// The code under test, which knows nothing about mtaio.
fn handle(mut stream: impl AsyncWrite + Send + Unpin + 'static) {
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(50)).await;
        stream.write_u8(42).await
    });
}

/// Runs `main` on tokio until the host crashes.
fn spawn_tokio(host: &Host, main: impl Future<Output = ()> + Send + 'static) {
    const TICK: Duration = Duration::from_millis(1);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.spawn(main);
    let clock = host.clone();
    let stepping = async move {
        loop {
            clock.sleep(TICK).await;
            runtime.block_on(async { tokio::time::sleep(TICK).await });
        }
    };
    host.spawn_named("tokio", stepping).detach();
}

fn start_server(host: &Host) {
    let listener = host.listen(80).unwrap();
    spawn_tokio(host, async move {
        while let Ok((stream, _)) = listener.accept().await {
            handle(stream.compat());
        }
    });
}

async fn request(client: Host) -> io::Result<u8> {
    client.connect("server:80").await?.compat().read_u8().await
}

#[test]
fn the_server_recovers_from_a_crash() {
    Sim::explore(Explore::new().seeds(0..10).run_twice(1), async |sim| {
        let net = Net::new(&sim);
        start_server(&net.host("server"));
        let interrupted = sim.spawn(request(net.host("client")));
        sim.sleep(Duration::from_millis(20)).await;
        start_server(&net.host("server").restart());
        assert_eq!(interrupted.await.unwrap().unwrap_err().kind(), io::ErrorKind::ConnectionReset);

        let start = sim.now();
        assert_eq!(request(net.host("client")).await.unwrap(), 42);
        assert!((50..55).contains(&(sim.now() - start).as_millis()));
    });
}

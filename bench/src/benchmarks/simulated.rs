//! The simulator's network, compared with an in-memory pipe.

use std::time::Instant;

use futures::{AsyncReadExt, AsyncWriteExt};
use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::harness::{Benchmark, Side, Target, TokioHost};

/// The bytes of one operation, and the buffer of both sides.
const CHUNK: usize = 1 << 16;

pub(super) fn benchmark(host: &TokioHost) -> Benchmark {
    let ours: Side = Box::new(|count| {
        let start = Instant::now();
        let moved = Sim::run(0, |rt| async move {
            let net = Net::new(&rt);
            let listener = net.host("server").listen(1)?;
            let mut client = net.host("client").connect("server:1").await?;
            let (mut server, _) = listener.accept().await?;
            let write = async {
                for _ in 0..count {
                    client.write_all(&[1; CHUNK]).await?;
                }
                client.close().await
            };
            let read = async {
                let mut buffer = vec![0; CHUNK];
                while server.read(&mut buffer).await? > 0 {}
                Ok(())
            };
            futures::try_join!(write, read)
        });
        moved?;
        Ok(start.elapsed().as_nanos() as f64)
    });
    let theirs = host.side(async |count| {
        let (mut client, mut server) = tokio::io::duplex(CHUNK);
        let write = async {
            for _ in 0..count {
                client.write_all(&[1; CHUNK]).await?;
            }
            client.shutdown().await
        };
        let read = async {
            let mut buffer = vec![0; CHUNK];
            while server.read(&mut buffer).await? > 0 {}
            Ok(())
        };
        futures::try_join!(write, read)?;
        Ok(())
    });
    let benchmark = Benchmark::new("64 KiB over a simulated connection", ours);
    benchmark.peer("tokio's duplex", Some(Target::Wall(10.0)), theirs)
}

//! Planted faults of clients and servers. Each scenario has to fail under one of 1,000 seeds with its
//! fault, and under none without it.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio_runtime::{Instant, Runtime, RuntimeExt};
use mtaio_sim::net::{Connection, Link, Net};
use mtaio_sim::{Explore, Sim};

use crate::guarantees::common::ms;

/// Creates a test for each scenario, with the links that it needs.
macro_rules! planted {
    ($($name:ident: $link:expr,)+) => {
        mod planted {
            use super::{FAST, check, ms};

            $(#[test]
            fn $name() {
                check($link, super::$name);
            })+
        }
    };
}

mod connections;
mod services;

/// A network with a client and a server, which exchange numbers.
#[derive(Clone)]
struct World {
    rt: Sim,
    net: Net,
    /// Whether the scenario has its fault.
    broken: bool,
    /// Survives crashes.
    disk: Arc<Mutex<Vec<u64>>>,
}

const FAST: Link = Link::new().latency(ms(1));

fn check<F: Future<Output = ()>>(link: Link, scenario: impl Fn(World) -> F) {
    let explore = Explore::new().max_polls(20_000).max_time(Duration::from_mins(10));
    let run = |seed, broken| {
        explore.run_seed(seed, |rt| {
            let net = Net::new(&rt);
            net.set_all_links(link);
            scenario(World { rt, net, broken, disk: Arc::default() })
        })
    };
    for seed in 0..200 {
        if let Err(failure) = run(seed, false) {
            panic!("the scenario failed without its fault: {failure}");
        }
    }
    assert!((0..1_000).any(|seed| run(seed, true).is_err()), "no seed finds the fault");
}

impl World {
    /// Runs `handler` for each connection to the server, in its own task.
    fn serve<F>(&self, handler: fn(Self, Connection) -> F)
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let (world, host) = (self.clone(), self.net.host("server"));
        let (rt, listener) = (host.clone(), host.listen(1).unwrap());
        let accepting = async move {
            while let Ok((connection, _)) = listener.accept().await {
                let handling = handler(world.clone(), connection);
                rt.spawn_named("handler", async { drop(handling.await) }).detach();
            }
        };
        host.spawn_named("listener", accepting).detach();
    }

    /// Restarts the server.
    fn restart<F>(&self, handler: fn(Self, Connection) -> F)
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        drop(self.net.host("server").restart());
        self.serve(handler);
    }

    async fn connect(&self) -> io::Result<Connection> {
        self.net.host("client").connect("server:1").await
    }

    /// Sends a request on a new connection, with a 100 ms timeout.
    async fn ask(&self, number: u64) -> io::Result<u64> {
        let asking = async { exchange(&mut self.connect().await?, number).await };
        self.within(100, asking).await
    }

    async fn within<T>(
        &self,
        millis: u64,
        future: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        match select(pin!(future), self.rt.sleep(ms(millis))).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err(ErrorKind::TimedOut.into()),
        }
    }

    fn disk(&self) -> MutexGuard<'_, Vec<u64>> {
        self.disk.lock().unwrap()
    }

    fn millis(&self) -> u64 {
        (self.rt.now() - Instant::ZERO).as_millis() as u64
    }
}

async fn say(connection: &mut Connection, number: u64) -> io::Result<()> {
    connection.write_all(&number.to_be_bytes()).await
}

async fn hear(connection: &mut Connection) -> io::Result<u64> {
    let mut bytes = [0; 8];
    connection.read_exact(&mut bytes).await?;
    Ok(u64::from_be_bytes(bytes))
}

async fn exchange(connection: &mut Connection, number: u64) -> io::Result<u64> {
    say(connection, number).await?;
    hear(connection).await
}

async fn echo(_: World, mut connection: Connection) -> io::Result<()> {
    loop {
        let number = hear(&mut connection).await?;
        say(&mut connection, number).await?;
    }
}

/// Stores each number once, before it answers.
async fn store(world: World, mut connection: Connection) -> io::Result<()> {
    loop {
        let number = hear(&mut connection).await?;
        if !world.disk().contains(&number) {
            world.disk().push(number);
        }
        say(&mut connection, number).await?;
    }
}

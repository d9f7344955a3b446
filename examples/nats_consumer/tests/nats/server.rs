//! A `nats-server` on a free port of 127.0.0.1.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use async_nats::ConnectOptions;
use async_nats::jetstream::consumer::pull;
use async_nats::jetstream::{self, Context, stream};
use futures_util::TryStreamExt;
use mtaio_test::TempDir;
use mtaio_test::consumers::{Queue, Restart};
use mtaio_test::process::{Process, free_ports};

use crate::nats::Nats;

pub(crate) struct Server {
    process: Option<Process>,
    folder: TempDir,
    port: u16,
}

impl Server {
    pub(crate) fn new() -> Self {
        let [port] = free_ports();
        let mut server = Self { process: None, folder: TempDir::new(), port };
        server.start();
        server
    }

    pub(crate) fn stream(&self, lease_secs: u32) -> Stream {
        Stream { url: format!("nats://127.0.0.1:{}", self.port), lease_secs }
    }
}

impl Restart for Server {
    fn stop(&mut self, signal: &str) {
        self.process.take().unwrap().stop(signal);
    }

    fn start(&mut self) {
        let mut command = Command::new("nats-server");
        command.args(["--jetstream", "--addr", "127.0.0.1", "--port", &self.port.to_string()]);
        command.arg("--store_dir").arg(self.folder.join("data"));
        self.process.insert(Process::spawn(&mut command)).wait_for_output("Server is ready");
    }
}

pub(crate) struct Stream {
    url: String,
    lease_secs: u32,
}

impl Stream {
    /// Calls the program's `Broker` directly, on a consumer with this configuration.
    pub(crate) fn with_broker<T>(
        &self,
        config: pull::Config,
        call: impl AsyncFnOnce(Nats, stream::Stream) -> Result<T, async_nats::Error>,
    ) -> T {
        self.with_client(async |jetstream| {
            let subjects = vec!["orders.*".into()];
            let orders = stream::Config { name: "orders".into(), subjects, ..Default::default() };
            let orders = jetstream.get_or_create_stream(orders).await?;
            let broker = Nats::new(orders.create_consumer(config).await?, "orders.dead");
            call(broker, orders).await.map_err(anyhow::Error::from_boxed)
        })
    }

    pub(crate) fn with_client<T>(&self, call: impl AsyncFnOnce(Context) -> Result<T>) -> T {
        let timeout = Duration::from_mins(2);
        let options =
            ConnectOptions::new().connection_timeout(timeout).request_timeout(Some(timeout));
        let result = mtaio_tokio::block_on(async |_| {
            let mut jetstream = jetstream::new(options.connect(&self.url).await?);
            jetstream.set_timeout(timeout);
            call(jetstream).await
        });
        result.unwrap().unwrap()
    }
}

impl Queue for Stream {
    fn consumer(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nats-consumer"));
        command.arg(&self.url).env("LEASE_SECS", self.lease_secs.to_string());
        command
    }

    fn publish(&self, bodies: Vec<String>) {
        self.with_client(async |jetstream| {
            let mut acks = Vec::new();
            for body in bodies {
                acks.push(jetstream.publish("orders.new", body.into()).await?);
            }
            for ack in acks {
                ack.await?;
            }
            Ok(())
        });
    }

    fn backlog(&self) -> u64 {
        self.with_client(async |jetstream| {
            let info = jetstream.get_stream("orders").await?.consumer_info("pricing").await?;
            Ok(info.num_pending + info.num_ack_pending as u64)
        })
    }

    fn take_dead_letters(&self) -> Vec<(String, String)> {
        self.with_client(async |jetstream| {
            let stream = jetstream.get_stream("orders").await?;
            let config = pull::Config {
                durable_name: Some("dead".into()),
                filter_subject: "orders.dead".into(),
                ..Default::default()
            };
            let consumer = stream.get_or_create_consumer("dead", config).await?;
            let mut batch = consumer.fetch().messages().await?;

            let mut letters = Vec::new();
            while let Some(letter) = batch.try_next().await.unwrap() {
                letter.double_ack().await.unwrap();
                let error = letter.headers.as_ref().and_then(|headers| headers.get("error"));
                let error = error.map(ToString::to_string).unwrap_or_default();
                letters.push((String::from_utf8(letter.payload.to_vec())?, error));
            }
            Ok(letters)
        })
    }
}

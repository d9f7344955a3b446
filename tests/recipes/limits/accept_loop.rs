//! A server that runs out of file descriptors, or whose clients don't read.

use std::cell::RefCell;

use ::tokio::io::{AsyncReadExt, DuplexStream, duplex};
use ::tokio::time::sleep;
use mtaio_tokio::StrictTokio;

use crate::support::{Fault, MINUTE, SECOND, Service, finish};

recipe!("examples/recipes/queue_accept_loop.rs");

const ACCEPT: Service = Service("accept");

thread_local!(static CLIENTS: RefCell<Vec<DuplexStream>> = RefCell::default());

#[tokio::test(start_paused = true)]
async fn an_error_ends_neither_the_loop_nor_the_open_connections() {
    tokio::spawn(serve(&StrictTokio, TcpListener));
    for _ in 0..2 {
        sleep(SECOND / 10).await;
        let before = ACCEPT.called().len();
        ACCEPT.start_incident(Fault::Fail);
        sleep(SECOND).await;
        assert!(ACCEPT.called().len() - before <= 11, "the loop should back off");

        let mut client = CLIENTS.take().pop().expect("a client should have been accepted");
        let mut response = String::new();
        finish(client.read_to_string(&mut response)).await.unwrap();
        assert_eq!(response, "hello");

        ACCEPT.recover();
        sleep(SECOND / 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn clients_that_stall_are_limited_until_they_leave() {
    tokio::spawn(serve(&StrictTokio, TcpListener));
    sleep(MINUTE).await;
    assert_eq!(CLIENTS.take().len(), 1_001, "one more should wait for room");

    sleep(MINUTE).await;
    assert_eq!(CLIENTS.take().len(), 1_001);
}

/// Has a new client every 10 ms, whose buffer is too small for the response.
pub(crate) struct Listener;

impl Listener {
    async fn accept(&self) -> std::io::Result<(DuplexStream, ())> {
        sleep(SECOND / 100).await;
        ACCEPT.call(0).await.map_err(std::io::Error::other)?;

        let (client, server) = duplex(1);
        CLIENTS.with_borrow_mut(|clients| clients.push(client));
        Ok((server, ()))
    }
}

mod tokio {
    pub(super) use tokio::*;

    pub(super) mod net {
        pub(crate) use super::super::Listener as TcpListener;
    }
}

//! A server that is stalled for longer than its timeouts.

use std::time::Duration;

use axum::Router;
use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_hyper::Server;
use mtaio_sim::net::{Connection, Host, Link, Net};
use mtaio_sim::{Explore, Sim};
use mtaio_test::ms;

const SECOND: Duration = Duration::from_secs(1);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: api\r\n\r\n";

/// Runs a scenario with the server's host, and a connection to it.
fn simulate(scenario: impl AsyncFn(&Sim, &Host, Connection)) {
    Sim::explore(Explore::new().seeds(0..10), async |rt| {
        let net = Net::new(&rt);
        net.set_all_links(Link::new().latency(ms(1)));
        let api = net.host("api");
        let server = Server::bind(&api, "0.0.0.0:80").unwrap();
        api.spawn(server.serve(Router::new(), &CancellationToken::new())).detach();

        let client = net.host("client").connect("api:80").await.unwrap();
        scenario(&rt, &api, client).await;
    });
}

#[test]
fn requests_that_arrive_during_a_stall_are_served() {
    simulate(async |rt, api, mut client| {
        // The first stall is longer than the header timeout, and the others than the idle timeout.
        for _ in 0..3 {
            rt.sleep(SECOND).await;
            api.stall(600 * SECOND);
            client.write_all(REQUEST).await.unwrap();

            let mut response = [0; 1024];
            let length = client.read(&mut response).await.unwrap();
            let response = String::from_utf8_lossy(&response[..length]);
            assert!(response.starts_with("HTTP/1.1 404"), "{response:?}");
            assert!(!response.contains("connection: close"), "{response:?}");
        }
    });
}

#[test]
fn a_silent_client_gets_20_ms_more_only_if_the_timeout_is_50_ms_late() {
    // The server accepts the connection after 1 ms, and its header timeout is 10 s.
    for (resumes, closes) in [(5_000, 10_001), (10_050, 10_050), (10_051, 10_071), (60_000, 60_020)]
    {
        simulate(async |rt, api, mut client| {
            api.stall(ms(resumes - 2));
            assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
            assert_eq!(rt.now().as_nanos() / 1_000_000, closes + 1);
        });
    }
}

#[test]
fn a_second_stall_does_not_extend_the_timeout_again() {
    simulate(async |rt, api, mut client| {
        api.stall(60 * SECOND);
        rt.sleep(60 * SECOND + ms(10)).await;

        api.stall(SECOND);
        let start = rt.now();
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        assert_eq!((rt.now() - start).as_millis(), 1_001);
    });
}

#[test]
fn an_http2_ping_that_is_acknowledged_during_a_stall_does_not_time_out() {
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const ACK: u8 = 1;

    /// Sends `GET http:/`, and waits for the response.
    async fn get(client: &mut Connection, stream: u8) {
        client.write_all(&[0, 0, 3, HEADERS, 5, 0, 0, 0, stream, 0x82, 0x86, 0x84]).await.unwrap();
        receive(client, HEADERS).await;
    }

    async fn send(client: &mut Connection, kind: u8, flags: u8, payload: &[u8]) {
        let header = [0, 0, payload.len().try_into().unwrap(), kind, flags, 0, 0, 0, 0];
        client.write_all(&[&header, payload].concat()).await.unwrap();
    }

    /// Returns the payload of the next frame of this kind.
    async fn receive(client: &mut Connection, kind: u8) -> Vec<u8> {
        loop {
            let mut header = [0; 9];
            client.read_exact(&mut header).await.expect("the connection should stay open");
            let mut payload = vec![0; u16::from_be_bytes([header[1], header[2]]).into()];
            client.read_exact(&mut payload).await.unwrap();
            if header[3] == kind {
                return payload;
            }
        }
    }

    simulate(async |rt, api, mut client| {
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        send(&mut client, SETTINGS, 0, &[]).await;
        receive(&mut client, SETTINGS).await;
        send(&mut client, SETTINGS, ACK, &[]).await;
        get(&mut client, 1).await;
        let ping = receive(&mut client, PING).await;

        api.stall(600 * SECOND);
        send(&mut client, PING, ACK, &ping).await;
        rt.sleep(SECOND).await;
        get(&mut client, 3).await;
    });
}

//! Neither the client nor the server shows a request's credentials, path, query, headers or body.

use std::io;

use futures_util::AsyncWriteExt;
use http::{Request, Version};
use mtaio::RuntimeExt;
use mtaio_http::ClientLayer;
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Network;
use mtaio_test::canary::{CANARY, Search};

use crate::common::*;

fn put(version: Version, base_url: &str) -> Request<String> {
    let request = Request::put(format!("{base_url}/{CANARY}?token={CANARY}")).version(version);
    let request = request.header("authorization", CANARY).header("proxy-authorization", CANARY);
    request.body(CANARY.to_owned()).unwrap()
}

#[test]
fn the_client_shows_only_the_host() {
    simulate(1, async |net| {
        let host = net.host("client");
        let search = Search::start(&host);
        let _refusing = net.host("down");
        let echo = net.host("echo");
        let listener = echo.listen(80)?;
        let _echoing = echo.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (reader, mut writer) = futures_util::AsyncReadExt::split(stream);
                let _ = futures_util::io::copy(reader, &mut writer).await;
            }
        });

        let client = Client::new(&host);
        let layer = ClientLayer::new(&host)?;
        layer.watch(search.registry(), "api")?;
        let client = layer.wrap(client);
        for version in VERSIONS {
            for base_url in [
                "http://down".to_owned(),
                "http://echo".to_owned(),
                format!("ftp://app:{CANARY}@echo"),
                format!("http://app:{CANARY}@echo"),
                format!("http://app:{CANARY}/pw@echo"),
                format!("http://app:{CANARY}#pw@echo"),
            ] {
                search.texts().error(&client.send(put(version, &base_url)).await.unwrap_err());
            }
        }

        search.texts().debug(&client);
        search.finish(&[
            "failed to connect to http://down:80",
            "request to http://echo:80 failed",
            "scheme `ftp`",
            "credentials before the host",
            "port `***`",
            "will be retried",
            r#"key="app:***""#,
        ]);
        Ok(())
    });
}

#[test]
fn the_client_shows_neither_the_password_of_an_upstream_nor_that_of_a_proxy() {
    simulate(1, async |net| {
        let host = net.host("client");
        let search = Search::start(&host);
        let network = host.clone();
        let password = CANARY.to_owned();
        let builder = Client::builder().connector(move |_, _| {
            let network = network.clone();
            let login =
                format!("CONNECT api:80 HTTP/1.1\r\nproxy-authorization: {password}\r\n\r\n");
            async move {
                let mut stream = network.dial("proxy", 3128).await?;
                stream.write_all(login.as_bytes()).await?;
                io::Result::Ok(stream)
            }
        });
        let _refusing = net.host("proxy");
        search.texts().debug(&builder);

        let client = builder.build(&host)?;
        for (name, url) in
            [("a", "http://api".to_owned()), ("b", format!("http://app:{CANARY}/pw@api"))]
        {
            let layer = ClientLayer::new(&host)?.upstreams([url])?;
            layer.watch(search.registry(), name)?;
            let client = layer.wrap(client.clone());
            search.texts().error(&client.send(put(Version::HTTP_11, "")).await.unwrap_err());
            search.texts().debug(&client);
        }

        search.finish(&["`proxy:3128` refuses", "port `***`", r#"endpoint="app:***""#]);
        Ok(())
    });
}

#[test]
fn the_server_shows_nothing_of_a_malformed_or_unfinished_request() {
    simulate(1, async |net| {
        let api = net.host("api");
        let search = Search::start(&api);
        let server = Server::builder().bind(&api, "0.0.0.0:80")?;
        server.watch(search.registry(), "api")?;
        search.texts().debug(&server);
        let _running = Running::start(&api, server, hello());

        let head = format!("PUT /{CANARY}?token={CANARY} HTTP/1.1\r\nauthorization: {CANARY}\r\n");
        for rest in [
            format!("{CANARY}\r\n\r\n"),
            format!("content-length: {CANARY}\r\n\r\n"),
            String::new(),
        ] {
            let mut stream = net.host("client").dial("api", 80).await?;
            stream.write_all(format!("{head}{rest}").as_bytes()).await?;
            closed(stream).await;
        }

        search.finish(&["a connection failed", "mtaio_server_connections"]);
        Ok(())
    });
}

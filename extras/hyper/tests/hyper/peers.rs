//! Other implementations: curl and h2load against the server, and nginx against the client.

use std::fs;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use axum::routing::post;
use http::Version;
use http_body_util::BodyExt;
use mtaio::RuntimeExt;
use mtaio_hyper::{Client, Server};
use mtaio_runtime::Network;
use mtaio_test::TempDir;

use crate::common::*;
use crate::tls::Identity;

/// A temporary directory with `cert.pem` and `key.pem`.
struct Directory(TempDir);

impl Directory {
    fn new(identity: &Identity) -> anyhow::Result<Self> {
        let path = TempDir::new();
        fs::write(path.join("cert.pem"), identity.certificate.pem())?;
        fs::write(path.join("key.pem"), identity.key.serialize_pem())?;
        Ok(Self(path))
    }

    /// Runs a command line in the directory, and returns its exit code and output.
    async fn run(&self, rt: &impl Network, line: &str) -> anyhow::Result<(i32, String)> {
        let mut words = line.split(' ');
        let mut command = Command::new(words.next().unwrap());
        command.args(words).current_dir(&*self.0).env("no_proxy", "*");
        let output = rt.unblock(move || command.output()).await?.context(line.to_owned())?;
        Ok((output.status.code().unwrap(), String::from_utf8(output.stdout)?))
    }
}

async fn curl_calls_the_server(rt: impl Network) -> anyhow::Result<()> {
    let identity = Identity::new("127.0.0.1");
    let directory = Directory::new(&identity)?;
    fs::write(directory.0.join("other.pem"), Identity::new("127.0.0.1").certificate.pem())?;
    let router = hello().route("/echo", post(async |body: String| body));
    let plain = Running::local(&rt, Server::builder(), router.clone());
    let tls = Running::local(&rt, Server::builder().tls(identity.server()), router);
    let (http, https) = (format!("http://{}", plain.address), format!("https://{}", tls.address));
    for (arguments, expected) in [
        (format!("--http1.0 {http}"), (0, "hello")),
        (format!("-w ,%{{http_version}} --http1.1 {http}"), (0, "hello,1.1")),
        (format!("-w ,%{{http_version}} --http2-prior-knowledge {http}"), (0, "hello,2")),
        (
            format!("-H expect:100-continue -H transfer-encoding:chunked -d ping {http}/echo"),
            (0, "ping"),
        ),
        (format!("-w ,%{{http_version}} --cacert cert.pem --http1.1 {https}"), (0, "hello,1.1")),
        (format!("-w ,%{{http_version}} --cacert cert.pem -d ping {https}/echo"), (0, "ping,2")),
        // curl's exit code for a certificate that it can't verify.
        (format!("--cacert other.pem {https}"), (60, "")),
    ] {
        let (code, output) = directory.run(&rt, &format!("curl -s {arguments}")).await?;
        assert_eq!((code, &*output), expected, "{arguments}");
    }
    Ok(())
}
on_tokio_and_smol!(
    #[ignore = "needs curl"]
    curl_calls_the_server
);

async fn h2load_calls_the_server(rt: impl Network) -> anyhow::Result<()> {
    let identity = Identity::new("127.0.0.1");
    let directory = Directory::new(&identity)?;
    for (scheme, builder) in
        [("http", Server::builder()), ("https", Server::builder().tls(identity.server()))]
    {
        let api = Running::local(&rt, builder, hello());
        for protocol in ["-m10", "--h1"] {
            let line = format!("h2load -n400 -c8 {protocol} {scheme}://{}/", api.address);
            let (_, output) = directory.run(&rt, &line).await?;
            assert!(
                output.contains("400 succeeded, 0 failed") && output.contains("400 2xx"),
                "{output}"
            );
            assert_eq!(output.contains("Application protocol: h2"), protocol != "--h1", "{output}");
        }
        api.shut_down().await?;
    }
    Ok(())
}
on_tokio_and_smol!(
    #[ignore = "needs h2load"]
    h2load_calls_the_server
);

struct Nginx {
    process: Child,
    /// For HTTP/1.1, HTTP/2, HTTP/1.1 over TLS, and both over TLS.
    ports: [u16; 4],
}

impl Nginx {
    /// Returns `None` if nginx exits, as it does when another process has taken one of its ports.
    async fn start(rt: &impl Network, directory: &Directory) -> anyhow::Result<Option<Self>> {
        let free = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = free.map(|listener| listener.local_addr().unwrap().port());
        let listen = ports.iter().zip(["", "http2", "ssl", "ssl http2"]);
        let listen: String =
            listen.map(|(port, how)| format!("listen 127.0.0.1:{port} {how};")).collect();
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path tmp;"));
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
            http {{ access_log off; {} server {{
                {listen} ssl_certificate cert.pem; ssl_certificate_key key.pem; ssl_protocols TLSv1.2 TLSv1.3;
                location / {{ return 200 '$server_protocol $args $connection_requests'; }}
            }} }}",
            temporary.concat()
        );
        fs::write(directory.0.join("nginx.conf"), config)?;
        // Debian installs it outside a user's `PATH`.
        let program = if fs::exists("/usr/sbin/nginx")? { "/usr/sbin/nginx" } else { "nginx" };
        let mut command = Command::new(program);
        command
            .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
            .arg(&*directory.0)
            .stdin(Stdio::null());
        let mut nginx = Self { process: command.spawn().context("nginx")?, ports };
        // It writes the file once all of its ports are open.
        while !fs::exists(directory.0.join("nginx.pid"))? {
            if nginx.process.try_wait()?.is_some() {
                return Ok(None);
            }
            rt.sleep(millis(20)).await;
        }
        Ok(Some(nginx))
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

async fn the_client_calls_nginx(rt: impl Network) -> anyhow::Result<()> {
    // ECDSA, because OpenSSL 3.0 can't read ring's encoding of Ed25519 keys.
    let identity = Identity::with_key("127.0.0.1", rcgen::KeyPair::generate()?);
    let directory = Directory::new(&identity)?;
    let mut attempts = 0;
    let nginx = loop {
        if let Some(nginx) = Nginx::start(&rt, &directory).await? {
            break nginx;
        }
        attempts += 1;
        ensure!(attempts < 3, "nginx does not start");
    };
    let builder = Client::builder().connect_timeout(secs(600)).idle_timeout(secs(600));
    let client = builder.clone().tls(identity.trusted()).build(&rt)?;
    let cases = [
        ("http", Version::HTTP_11, "HTTP/1.1"),
        ("http", Version::HTTP_2, "HTTP/2.0"),
        ("https", Version::HTTP_11, "HTTP/1.1"),
        ("https", Version::HTTP_11, "HTTP/2.0"),
    ];
    for (port, (scheme, version, protocol)) in nginx.ports.into_iter().zip(cases) {
        let url = format!("{scheme}://127.0.0.1:{port}/?a=1");
        // Right after a response, its connection may not be back in the pool yet.
        let mut is_reused = false;
        for _ in 0..20 {
            let body = client.send(request(version, &url)).await?.collect().await?.to_bytes();
            let count = str::from_utf8(&body)?.strip_prefix(&format!("{protocol} a=1 "));
            is_reused |= count.with_context(|| format!("{url}: {body:?}"))? != "1";
        }
        assert!(is_reused, "{url}");
    }
    let distrustful = builder.tls(Identity::new("127.0.0.1").trusted()).build(&rt)?;
    let url = format!("https://127.0.0.1:{}/", nginx.ports[3]);
    assert!(distrustful.send(request(Version::HTTP_11, &url)).await.unwrap_err().is_permanent());
    Ok(())
}
on_tokio_and_smol!(
    #[ignore = "needs nginx"]
    the_client_calls_nginx
);

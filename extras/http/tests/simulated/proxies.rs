//! Nothing that a client writes changes the address that its proxy reports.

use http::{HeaderMap, HeaderValue};
use mtaio_http::server::TrustedProxies;

const CLIENT: &str = "203.0.113.7";

fn client(name: &'static str, value: &[u8]) -> String {
    let proxies = TrustedProxies::new(["10.0.0.0/8"]).unwrap();
    let proxies = if name == "forwarded" { proxies.forwarded() } else { proxies };
    let mut headers = HeaderMap::new();
    headers.insert(name, HeaderValue::from_bytes(value).unwrap());
    proxies.client("10.0.0.1".parse().unwrap(), &headers).to_string()
}

/// Every sequence of up to four troublesome pieces.
fn client_texts() -> Vec<Vec<u8>> {
    let pieces: [&[u8]; 8] =
        ["é".as_bytes(), b"\xff", b"\"", b"\\", b",", b";", b"\t", b"for=6.6.6.6"];
    let mut texts = vec![Vec::new()];
    for _ in 0..4 {
        let longer = texts.iter().flat_map(|text| pieces.map(|piece| [text, piece].concat()));
        texts = longer.chain([Vec::new()]).collect();
    }
    texts
}

#[test]
fn the_bytes_before_a_proxys_entry_are_ignored() {
    for text in client_texts() {
        for (name, entry) in [
            ("x-forwarded-for", ", 203.0.113.7"),
            ("x-forwarded-for", ", 203.0.113.7, 10.0.0.2"),
            ("forwarded", ", for=203.0.113.7"),
            ("forwarded", ", for=\"203.0.113.7:80\";proto=https, for=10.0.0.2"),
        ] {
            let value = [&text, entry.as_bytes()].concat();
            assert_eq!(client(name, &value), CLIENT, "{}", value.escape_ascii());
        }
    }
}

#[test]
fn a_host_that_the_proxy_quotes_is_ignored() {
    for text in client_texts() {
        let mut host = b"host=\"".to_vec();
        for &byte in &text {
            host.extend(matches!(byte, b'"' | b'\\').then_some(b'\\'));
            host.push(byte);
        }
        host.push(b'"');

        let before = [&text[..], b", ", &host, b";for=203.0.113.7"].concat();
        let after = [&text[..], b", for=203.0.113.7;", &host].concat();
        for value in [before, after] {
            assert_eq!(client("forwarded", &value), CLIENT, "{}", value.escape_ascii());
        }
    }
}

#[test]
fn a_prefix_is_accepted_up_to_the_length_of_its_address() {
    for (address, length) in [("10.0.0.0", 32), ("2001:db8::", 128), ("::ffff:10.0.0.0", 128)] {
        let max = u64::from(u32::MAX);
        for prefix in (0..=300).chain(max - 130..=max + 1).chain([u64::MAX]) {
            let network = format!("{address}/{prefix}");
            let rejected = TrustedProxies::new([network.as_str()]).err();
            let value = rejected.as_ref().map(|error| error.value());
            assert_eq!(value, (prefix > length).then_some(network.as_str()));
        }
    }
}

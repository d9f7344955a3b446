use std::iter::from_fn;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::ops::Deref;
use std::str::from_utf8;
use std::sync::Arc;

use http::header::FORWARDED;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use mtaio::ConfigError;

/// Finds a client's address behind reverse proxies.
///
/// A client can put anything in `X-Forwarded-For`, so only addresses added by a trusted proxy are used: starting from
/// the peer, each trusted address vouches for the one before it.
///
/// # Examples
///
/// ```
/// use http::HeaderMap;
/// use mtaio_http::server::TrustedProxies;
///
/// let proxies = TrustedProxies::new(["10.0.0.0/8", "::1"])?;
/// let mut headers = HeaderMap::new();
/// headers.insert("x-forwarded-for", "6.6.6.6, 203.0.113.7, 10.0.0.2".parse()?);
///
/// // 6.6.6.6 was sent by the client itself.
/// assert_eq!(proxies.client("10.0.0.1".parse()?, &headers).to_string(), "203.0.113.7");
/// // This peer isn't a trusted proxy.
/// assert_eq!(proxies.client("192.0.2.1".parse()?, &headers).to_string(), "192.0.2.1");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[doc(alias = "X-Forwarded-For")]
#[doc(alias = "Forwarded")]
pub struct TrustedProxies {
    /// Shared, since servers clone their services for each request.
    networks: Arc<[Network]>,
    header: HeaderName,
}

/// The first `bits` of `address`, as IPv6. An IPv4 address is converted to its mapped form.
#[derive(Clone, Copy, Debug)]
struct Network {
    address: u128,
    bits: u32,
}

const FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

impl TrustedProxies {
    /// Trusts these addresses and networks, such as `10.0.0.0/8`, and reads `X-Forwarded-For`.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if an entry is neither an address nor a network, or if its prefix is longer
    /// than its address.
    pub fn new<'a>(networks: impl IntoIterator<Item = &'a str>) -> Result<Self, ConfigError> {
        let parse = |text| {
            let expected = "addresses and networks, such as `10.0.0.0/8`";
            Network::parse(text).ok_or_else(|| ConfigError::new("networks", text, expected))
        };
        let networks = networks.into_iter().map(parse).collect::<Result<_, _>>()?;
        Ok(Self { networks, header: FOR })
    }

    /// Reads `Forwarded` (RFC 7239) instead. Only one of the two headers is ever read, because a client could forge the
    /// one that the proxies don't write.
    pub fn forwarded(mut self) -> Self {
        self.header = FORWARDED;
        self
    }

    /// Returns the client's address for a request that came from `peer`.
    ///
    /// The result is the untrusted address closest to this server. If the search reaches a malformed or obfuscated
    /// entry, the result is the last valid address that it visited.
    pub fn client(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let mut client = peer.to_canonical();
        if !self.trusts(client) {
            return client;
        }

        // Scan from the right, where the nearest proxy appends. The bytes that the client has put
        // in front may be anything, and are never reached.
        let fields = headers.get_all(&self.header).iter().rev().map(HeaderValue::as_bytes);
        let has_quoting = self.header == FORWARDED;
        let mut nodes = fields.flat_map(|field| rsplit(field, b',', has_quoting));
        while self.trusts(client) {
            match nodes.next().and_then(|node| self.address(node)) {
                Some(address) => client = address,
                None => break,
            }
        }
        client
    }

    fn trusts(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(address))
    }

    /// The address in one element of the header.
    fn address(&self, element: &[u8]) -> Option<IpAddr> {
        let node = if self.header == FORWARDED {
            rsplit(element, b';', true).filter_map(value_of_for).last()?
        } else {
            element
        };

        let node = from_utf8(node.trim_ascii()).ok()?.trim_matches('"');
        let bare = node.trim_start_matches('[').trim_end_matches(']');
        let address = bare.parse().ok();
        let address = address.or_else(|| node.parse::<SocketAddr>().ok().map(|node| node.ip()));
        address.map(|address: IpAddr| address.to_canonical())
    }
}

/// Splits `text` at `separator`, from the right. With `has_quoting`, a quoted string stays whole: a
/// proxy may copy the client's `Host` into one.
fn rsplit(text: &[u8], separator: u8, mut has_quoting: bool) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    from_fn(move || {
        let text = rest.take()?;
        let mut index = text.len();
        while index > 0 {
            index -= 1;
            if text[index] == separator {
                rest = Some(&text[..index]);
                return Some(&text[index + 1..]);
            }
            if has_quoting && text[index] == b'"' {
                match opening_quote(&text[..index]) {
                    Some(opening) => index = opening,
                    // Later searches would fail too, and take quadratic time.
                    None => has_quoting = false,
                }
            }
        }
        Some(text)
    })
}

/// The position of the last quote that isn't escaped.
fn opening_quote(text: &[u8]) -> Option<usize> {
    let before = text.windows(2).rposition(|pair| pair[0] != b'\\' && pair[1] == b'"')?;
    Some(before + 1)
}

/// The value of a parameter of `Forwarded`, if its name is `for`.
fn value_of_for(parameter: &[u8]) -> Option<&[u8]> {
    let equals = parameter.iter().position(|&byte| byte == b'=')?;
    let is_for = parameter[..equals].trim_ascii().eq_ignore_ascii_case(b"for");
    is_for.then(|| &parameter[equals + 1..])
}

impl Network {
    fn parse(text: &str) -> Option<Self> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits.parse::<u32>().ok()?)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().ok()?;
        let max_bits = if address.is_ipv4() { 32 } else { 128 };
        let host_bits = u32::checked_sub(max_bits, bits.unwrap_or(max_bits))?;
        Some(Self { address: to_bits(address), bits: 128 - host_bits })
    }

    fn contains(self, address: IpAddr) -> bool {
        let differing = self.address ^ to_bits(address);
        differing.leading_zeros() >= self.bits
    }
}

fn to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Returns the address to use as a client's rate limit key.
///
/// An IPv6 address is truncated to its /64 prefix, since a client usually controls that whole network. An IPv4 address
/// is kept whole, even in the IPv4-mapped form that a server listening on `[::]` sees.
pub const fn client_network(address: IpAddr) -> IpAddr {
    let address = address.to_canonical();
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
    }
}

/// Returns the [network](client_network) of the peer that sent a request, as a key for
/// [`LimitLayer`](super::LimitLayer).
///
/// The peer's address is read from the request extension `P`. Returns `None` if that is missing.
///
/// Behind a load balancer, every request has the same peer. Use [`TrustedProxies`] there.
///
/// # Examples
///
/// For axum, with `router.into_make_service_with_connect_info::<SocketAddr>()`:
///
/// ```
/// use std::net::SocketAddr;
/// use axum::extract::ConnectInfo;
/// use mtaio::limit::Rate;
/// use mtaio_http::server::{LimitLayer, peer_network};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let limit = LimitLayer::rate(&rt, Rate::per_second(10)?, 20, peer_network::<ConnectInfo<SocketAddr>>)?;
/// # let _ = limit;
/// # Ok::<(), mtaio::ConfigError>(())
/// # }).unwrap();
/// ```
pub fn peer_network<P>(request: &Parts) -> Option<IpAddr>
where
    P: Deref<Target = SocketAddr> + Send + Sync + 'static,
{
    Some(client_network(request.extensions.get::<P>()?.ip()))
}

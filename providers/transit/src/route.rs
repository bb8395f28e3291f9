//! The server's address, and the proxy on the way to it.

use std::env;
use std::net::IpAddr;

use nodeseal::keyring::WayError;
use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

use crate::refused;

pub(crate) struct Route {
    uri: Uri,
    pub(crate) uses_tls: bool,
    is_local: bool,
}

impl Route {
    pub(crate) fn to(address: &str) -> Result<Self, WayError> {
        if address.starts_with("unix:") {
            return Err(refused(
                "a unix:// address is not supported: let the agent listen on http://127.0.0.1",
            ));
        }
        let malformed =
            || refused("the address must look like https://vault:8200, without a user or a query");
        let uri = address.parse::<Uri>().ok().filter(|_| !address.contains(['@', '?', '#']));
        let uri = uri.ok_or_else(malformed)?;
        let is_local = uri.host().is_some_and(|it| it.eq_ignore_ascii_case("localhost"))
            || ip(&uri).is_some_and(|ip| ip.is_loopback());
        let uses_tls = match uri.scheme_str() {
            Some("https") => true,
            Some("http") if is_local => false,
            Some("http") => return Err(refused("plain http would reveal the token: use https")),
            _ => return Err(malformed()),
        };
        Ok(Self { uri, uses_tls, is_local })
    }

    /// Returns the proxy to use. Plain HTTP is local, so a proxy never sees a token.
    pub(crate) fn through(&self, proxy: Option<&str>) -> Result<Option<Proxy>, WayError> {
        let is_http =
            |it: &Proxy| matches!(it.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
        // The error leaves the proxy out, because that may hold a password.
        let malformed = || {
            refused(
                "the proxy, which may have come from HTTPS_PROXY, must look like http://proxy:3128: SOCKS is not supported",
            )
        };
        let parse = |text| Proxy::new(text).ok().filter(is_http).ok_or_else(malformed);
        proxy.filter(|_| !self.is_local).map(parse).transpose()
    }

    /// Returns `true` if an entry of `NO_PROXY` covers the server. The HTTP client's own rules lack subdomains, ports and networks.
    fn is_covered_by(&self, entry: &str) -> bool {
        let common_bits = |net: IpAddr| match (net, ip(&self.uri)?) {
            (IpAddr::V4(net), IpAddr::V4(own)) => {
                Some((net.to_bits() ^ own.to_bits()).leading_zeros())
            }
            (IpAddr::V6(net), IpAddr::V6(own)) => {
                Some((net.to_bits() ^ own.to_bits()).leading_zeros())
            }
            _ => None,
        };
        let in_network =
            |(net, bits): (&str, &str)| Some(common_bits(net.parse().ok()?)? >= bits.parse().ok()?);
        let name = entry
            .strip_suffix(&format!(":{}", self.uri.port_u16().unwrap_or(443)))
            .unwrap_or(entry);
        let rules = Proxy::builder(ProxyProtocol::Http)
            .no_proxy(name)
            .no_proxy(&format!(".{name}"))
            .build();
        entry
            .split_once('/')
            .and_then(in_network)
            .unwrap_or_else(|| rules.is_ok_and(|it| it.is_no_proxy(&self.uri)))
    }
}

/// Returns the proxy in `HTTPS_PROXY`, if it applies to `address`. It does not apply to loopback, to plain HTTP, or to a host, domain
/// or network that `NO_PROXY` lists. Both variables may also be in lower case.
///
/// The provider reads neither variable by itself, so that a node keeps its route when its environment changes.
///
/// # Examples
///
/// ```
/// use nodeseal_transit::{Login, TransitProvider, proxy_from_env};
///
/// let address = "https://vault:8200";
/// let mut provider = TransitProvider::new(address, "nodeseal", Login::kubernetes("node"));
/// if let Some(proxy) = proxy_from_env(address) {
///     provider = provider.proxy(&proxy);
/// }
/// assert_eq!(proxy_from_env("https://127.0.0.1:8200"), None);
/// ```
#[must_use]
pub fn proxy_from_env(address: &str) -> Option<String> {
    let read = |names: [&str; 2]| {
        names.into_iter().filter_map(|it| env::var(it).ok()).find(|it| !it.is_empty())
    };
    let route = Route::to(address).ok().filter(|it| !it.is_local)?;
    let exempt = read(["NO_PROXY", "no_proxy"]).unwrap_or_default();
    let is_exempt =
        exempt.split([',', ' ']).any(|entry| !entry.is_empty() && route.is_covered_by(entry));
    read(["HTTPS_PROXY", "https_proxy"]).filter(|_| !is_exempt)
}

fn ip(uri: &Uri) -> Option<IpAddr> {
    uri.host()?.trim_matches(['[', ']']).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_covers_hosts_domains_ports_and_networks() {
        for (address, covering, others) in [
            (
                "https://vault.corp.test:8200",
                "* VAULT.corp.test corp.test .corp.test *.corp.test corp.test:8200",
                "orp.test corp.test:443 0.0.0.0/0",
            ),
            (
                "https://10.1.2.3",
                "10.1.2.3 10.1.2.3:443 10.0.0.0/8 10.1.2.3/32",
                "10.0.0.0/16 10.1.2.30 ::/0",
            ),
            ("https://[fd00::1]:8200", "fd00::1 fd00::/8", "fe80::/10"),
        ] {
            let covers = |entry| Route::to(address).is_ok_and(|it| it.is_covered_by(entry));
            covering.split(' ').for_each(|it| assert!(covers(it), "{it}"));
            others.split(' ').for_each(|it| assert!(!covers(it), "{it}"));
        }
    }
}

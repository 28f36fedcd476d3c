//! Cross-site request protection: only pages served by the administration port itself may make changes through a browser.
//!
//! A browser lets any page send requests anywhere, including `localhost` and internal networks, and sends `text/plain`
//! bodies without a preflight. But it identifies the page in `Origin` and, if recent, `Sec-Fetch-Site`. With DNS
//! rebinding a foreign page appears same-origin, so `Host` must also be a name of this node or an IP address. Other
//! clients send neither header, and may use any host name. Reads of users and keys need a name of this node or a password.
//!
//! Source: Fetch Metadata Request Headers, section 2.4; Fetch, sections 2.2.2 and 3.2.

use std::net::IpAddr;
use std::sync::Arc;

use hyper::header::{HOST, HeaderMap, HeaderName, ORIGIN};
use sunstar_tls::host_of;

/// The header in which a browser says what kind of page caused a request.
const SEC_FETCH_SITE_HEADER: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The header by which `sunstar` shows that it is no page: browsers let none set a header that begins with `Sec-`.
pub const PROGRAM_HEADER: HeaderName = HeaderName::from_static("sec-sunstar-program");

/// The host names under which browsers may reach a node, in addition to any IP address.
#[derive(Clone, Debug)]
pub struct HostNames(Arc<[String]>);

impl HostNames {
    /// Allows `localhost`, the machine's name, and the hosts in the node's `host:port` `addresses`.
    pub fn new<'a>(addresses: impl Iterator<Item = &'a str>) -> Self {
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let hosts = addresses.map(|address| host_of(address).to_owned());
        Self(hosts.chain(["localhost".to_owned(), machine]).collect())
    }

    fn contains(&self, host: &str) -> bool {
        let host = host.trim_end_matches('.');
        host.parse::<IpAddr>().is_ok() || self.0.iter().any(|name| name.eq_ignore_ascii_case(host))
    }

    /// Whether the request may come from a foreign page whose name now leads here. Such a page's reads have no `Origin`.
    pub(super) fn may_be_rebound(&self, headers: &HeaderMap) -> bool {
        let host = headers.get(HOST).map(|host| host.to_str().unwrap_or_default());
        host.is_some_and(|it| !self.contains(host_of(it))) && !headers.contains_key(PROGRAM_HEADER)
    }

    /// Returns the reason for rejecting a modifying request with these headers, if any.
    pub(super) fn check_origin(&self, headers: &HeaderMap) -> Option<&'static str> {
        let (origin, site) = (headers.get(ORIGIN), headers.get(SEC_FETCH_SITE_HEADER));
        if origin.is_none() && site.is_none() {
            return None;
        }
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        // `Sec-Fetch-Site: none` means that the user typed the address or used a bookmark.
        let is_own_site = site.is_none_or(|site| site == "same-origin" || site == "none");
        let is_own_origin = origin.is_none_or(|origin| {
            let page = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
            page.is_some_and(|(_, page)| page.eq_ignore_ascii_case(host))
        });
        if !is_own_site || !is_own_origin {
            return Some(CROSS_SITE_ERROR);
        }
        (!self.contains(host_of(host))).then_some(UNKNOWN_HOST_ERROR)
    }
}

const CROSS_SITE_ERROR: &str = "a page of another site asked for this: it is not done. Use `sunstar ctl`, or a \
                          program that sends neither Origin nor Sec-Fetch-Site\n";
const UNKNOWN_HOST_ERROR: &str = "a browser asked for this at a name that this node does not have: it is not done. \
                          Open the page by the node's address\n";

#[cfg(test)]
mod tests {
    use super::*;

    fn origin_error(headers: &[(&'static str, &'static str)]) -> Option<&'static str> {
        let pairs = headers.iter().map(|&(name, value)| {
            (HeaderName::from_static(name), value.parse().expect("a header's value"))
        });
        HostNames::new(["n1.example:7400"].into_iter()).check_origin(&pairs.collect())
    }

    #[test]
    fn non_browser_clients_may_use_any_host() {
        assert_eq!(origin_error(&[("host", "sunstar.inner:7402")]), None);
        assert_eq!(origin_error(&[]), None);
    }

    #[test]
    fn same_origin_requests_are_allowed() {
        for host in
            ["127.0.0.1:7402", "[::1]:7402", "localhost:7402", "N1.example:7402", "10.0.0.1"]
        {
            let origin = Box::leak(format!("http://{host}").into_boxed_str());
            let headers = [("host", host), ("origin", origin), ("sec-fetch-site", "same-origin")];
            assert_eq!(origin_error(&headers), None, "{host}");
        }
    }

    #[test]
    fn cross_origin_requests_are_rejected() {
        let host = ("host", "127.0.0.1:7402");
        for header in [
            ("origin", "http://evil.example"),
            ("origin", "http://127.0.0.1:8080"),
            ("origin", "null"),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
        ] {
            assert_eq!(origin_error(&[host, header]), Some(CROSS_SITE_ERROR), "{header:?}");
        }
    }

    #[test]
    fn dns_rebinding_is_rejected() {
        let headers = [("host", "evil.example:7402"), ("origin", "http://evil.example:7402")];
        assert_eq!(origin_error(&headers), Some(UNKNOWN_HOST_ERROR));
        let headers = [("host", "evil.example:7402"), ("sec-fetch-site", "same-origin")];
        assert_eq!(origin_error(&headers), Some(UNKNOWN_HOST_ERROR));
    }
}

//! What web pages may have a browser do at the administration port: look, and no more, unless the page is of the
//! port itself.
//!
//! A browser sends the requests of any page anywhere, `localhost` and inner networks included, and a body of
//! `text/plain` without asking first. But it says which page: by `Origin`, and the newer ones by `Sec-Fetch-Site`.
//! A page can also have its own name lead here (DNS rebinding), and is of this port then as far as a browser can
//! tell: so `Host` must be a name of this node, or an address, which nobody can give another meaning. Programs
//! that are no browsers send neither header, and may use any name.
//!
//! Source: Fetch Metadata Request Headers, section 2.4; Fetch, section 3.2.

use std::net::IpAddr;
use std::sync::Arc;

use hyper::header::{HOST, HeaderMap, HeaderName, ORIGIN};
use sunstar_tls::host_of;

/// The header in which a browser says what kind of page caused a request.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Names under which browsers may reach a node, beside all addresses.
#[derive(Clone, Debug)]
pub struct Names(Arc<[String]>);

impl Names {
    /// The hosts of `addresses`, `localhost` and the machine's name. `addresses`: where others reach the node, `host:port`.
    pub fn new<'a>(addresses: impl Iterator<Item = &'a str>) -> Self {
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let hosts = addresses.map(|address| host_of(address).to_owned());
        Self(hosts.chain(["localhost".to_owned(), machine]).collect())
    }

    fn contain(&self, host: &str) -> bool {
        let host = host.trim_end_matches('.');
        host.parse::<IpAddr>().is_ok() || self.0.iter().any(|name| name.eq_ignore_ascii_case(host))
    }

    /// Why a change that comes with these headers is refused, if it is.
    pub(super) fn refusal(&self, headers: &HeaderMap) -> Option<&'static str> {
        let (origin, site) = (headers.get(ORIGIN), headers.get(FETCH_SITE));
        if origin.is_none() && site.is_none() {
            return None;
        }
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        // `none`: somebody typed the address, or took a bookmark.
        let is_own_site = site.is_none_or(|site| site == "same-origin" || site == "none");
        let is_own_origin = origin.is_none_or(|origin| {
            let page = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
            page.is_some_and(|(_, page)| page.eq_ignore_ascii_case(host))
        });
        if !is_own_site || !is_own_origin {
            return Some(OTHER_PAGE);
        }
        (!self.contain(host_of(host))).then_some(OTHER_NAME)
    }
}

const OTHER_PAGE: &str = "a page of another site asked for this: it is not done. Use `sunstar ctl`, or a \
                          program that sends neither Origin nor Sec-Fetch-Site\n";
const OTHER_NAME: &str = "a browser asked for this at a name that this node does not have: it is not done. \
                          Open the page by the node's address\n";

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(headers: &[(&'static str, &'static str)]) -> Option<&'static str> {
        let pairs = headers.iter().map(|&(name, value)| {
            (HeaderName::from_static(name), value.parse().expect("a header's value"))
        });
        Names::new(["n1.example:7400"].into_iter()).refusal(&pairs.collect())
    }

    #[test]
    fn programs_may_use_any_name() {
        assert_eq!(refusal(&[("host", "sunstar.inner:7402")]), None);
        assert_eq!(refusal(&[]), None);
    }

    #[test]
    fn pages_of_the_port_itself_may_ask() {
        for host in
            ["127.0.0.1:7402", "[::1]:7402", "localhost:7402", "N1.example:7402", "10.0.0.1"]
        {
            let origin = Box::leak(format!("http://{host}").into_boxed_str());
            let headers = [("host", host), ("origin", origin), ("sec-fetch-site", "same-origin")];
            assert_eq!(refusal(&headers), None, "{host}");
        }
    }

    #[test]
    fn other_pages_may_not() {
        let host = ("host", "127.0.0.1:7402");
        for header in [
            ("origin", "http://evil.example"),
            ("origin", "http://127.0.0.1:8080"),
            ("origin", "null"),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
        ] {
            assert_eq!(refusal(&[host, header]), Some(OTHER_PAGE), "{header:?}");
        }
    }

    #[test]
    fn a_name_that_was_made_to_lead_here_does_not_help() {
        let headers = [("host", "evil.example:7402"), ("origin", "http://evil.example:7402")];
        assert_eq!(refusal(&headers), Some(OTHER_NAME));
        let headers = [("host", "evil.example:7402"), ("sec-fetch-site", "same-origin")];
        assert_eq!(refusal(&headers), Some(OTHER_NAME));
    }
}

//! The administration port's private parsers of headers, for the fuzz targets in `tools/fuzz`.

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use sunstar_client::Credentials;

use super::auth::credentials_of;
use super::csrf::HostNames;

/// Parses `name: value` header lines, skipping invalid ones. Returns the credentials, and whether the node `n1.example`
/// would reject the request as cross-site.
pub fn parse_auth_and_origin(lines: &str) -> (Option<Credentials>, bool) {
    let header = |line: &str| {
        let (name, value) = line.split_once(": ")?;
        HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok())
    };
    let headers: HeaderMap = lines.lines().filter_map(header).collect();
    let rejection = HostNames::new(["n1.example:7400"].into_iter()).check_origin(&headers);
    (credentials_of(&headers), rejection.is_some())
}

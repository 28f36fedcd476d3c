//! The administration port's private parsers of headers, for the fuzz targets in `tools/fuzz`.

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use sunstar_client::Credentials;

use super::admission::credentials_of;
use super::pages::Names;

/// The credentials in these lines of `name: value`, and whether a node called `n1.example` refuses them as coming
/// from a foreign page. Lines that HTTP does not allow are left out.
pub fn request_headers(lines: &str) -> (Option<Credentials>, bool) {
    let header = |line: &str| {
        let (name, value) = line.split_once(": ")?;
        HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok())
    };
    let headers: HeaderMap = lines.lines().filter_map(header).collect();
    let refusal = Names::new(["n1.example:7400"].into_iter()).refusal(&headers);
    (credentials_of(&headers), refusal.is_some())
}

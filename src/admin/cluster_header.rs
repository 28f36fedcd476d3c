//! The HTTP header that names a request's intended cluster, and a response's actual cluster.
//!
//! `sunstar ctl` stays with the cluster at the first address that answers. Before a change, backup, restore or export it
//! looks at all addresses in `--admin-addr`, and refuses if different clusters answer.

use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderValue};
use sunstar_base::ClusterId;
use sunstar_reactor::{GroupError, GroupRefusal};

use super::http::{HttpResponse, json, text};

/// The name of the HTTP header that carries a cluster's ID, in hexadecimal.
pub const CLUSTER_HEADER: &str = "sunstar-cluster";

/// Parses the cluster ID from the `Sunstar-Cluster` header. Returns `None` if it is missing or malformed.
pub fn parse_cluster_header(headers: &HeaderMap) -> Option<ClusterId> {
    u64::from_str_radix(headers.get(CLUSTER_HEADER)?.to_str().ok()?, 16).ok().map(ClusterId)
}

/// Returns an error response if the cluster header is malformed or does not match `own_cluster`.
pub(super) fn check_cluster(headers: &HeaderMap, own_cluster: ClusterId) -> Option<HttpResponse> {
    let Some(requested) = parse_cluster_header(headers) else {
        let malformed = || text(StatusCode::BAD_REQUEST, "Sunstar-Cluster takes 16 hex digits\n");
        return headers.contains_key(CLUSTER_HEADER).then(malformed);
    };
    (!requested.accepts(own_cluster)).then(|| {
        let message =
            format!("another cluster answers: {:016x}, not {:016x}", own_cluster.0, requested.0);
        let (reason, remedy) = (GroupError::Refused, "check the address".to_owned());
        json(StatusCode::MISDIRECTED_REQUEST, Some(&GroupRefusal { reason, message, remedy }))
    })
}

pub(super) fn with_cluster_header(
    mut response: HttpResponse,
    own_cluster: ClusterId,
) -> HttpResponse {
    let value = HeaderValue::try_from(format!("{:016x}", own_cluster.0)).expect("digits are valid");
    response.headers_mut().insert(CLUSTER_HEADER, value);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_for_another_cluster_are_rejected() {
        let code = |headers: &HeaderMap| {
            check_cluster(headers, ClusterId(0xc1)).map(|it| it.status().as_u16())
        };
        let mut headers = HeaderMap::new();
        assert_eq!(code(&headers), None);
        for (value, wanted) in [("00000000000000c1", None), ("c2", Some(421)), ("x", Some(400))] {
            headers.insert(CLUSTER_HEADER, HeaderValue::from_static(value));
            assert_eq!(code(&headers), wanted, "{value}");
        }
    }
}

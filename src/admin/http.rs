//! Bodies of requests and responses.

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response, StatusCode};
use serde::Serialize;
use sunstar_reactor::{GroupError, GroupRefusal};

/// The size limit of a request body. It fits a move that lists every slot individually, even if indented.
const BODY_BYTES_MAX: usize = 1 << 20;

pub(super) const CORE_UNRESPONSIVE: &str = "a core does not answer";

pub(super) type HttpResponse = Response<Full<Bytes>>;

pub(super) async fn read_body(request: Request<Incoming>) -> Result<Request<Bytes>, String> {
    let (head, body) = request.into_parts();
    let body =
        Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(|error| format!("{error}\n"))?;
    Ok(Request::from_parts(head, body.to_bytes()))
}

pub(super) fn result_response<T: Serialize>(result: &Result<T, GroupRefusal>) -> HttpResponse {
    match result {
        Ok(value) => json(StatusCode::OK, Some(value)),
        Err(refusal) => json(status_code(refusal.reason), Some(refusal)),
    }
}

pub(super) fn refusal(reason: GroupError, message: String, remedy: &str) -> GroupRefusal {
    GroupRefusal { reason, message, remedy: remedy.to_owned() }
}

/// Returns the HTTP status for a rejection, which indicates whether a retry may succeed.
fn status_code(reason: GroupError) -> StatusCode {
    match reason {
        GroupError::UnknownGroup => StatusCode::NOT_FOUND,
        GroupError::UnknownNode | GroupError::Invalid => StatusCode::BAD_REQUEST,
        GroupError::NoLeader | GroupError::NotReady => StatusCode::SERVICE_UNAVAILABLE,
        GroupError::NoRoom => StatusCode::INSUFFICIENT_STORAGE,
        GroupError::NodeDown
        | GroupError::NodeUp
        | GroupError::UnderWay
        | GroupError::NoChange
        | GroupError::NotAMember
        | GroupError::NotALearner
        | GroupError::NotAVoter
        | GroupError::LastVoter
        | GroupError::Refused => StatusCode::CONFLICT,
    }
}

pub(super) fn text(code: StatusCode, body: impl Into<Bytes>) -> HttpResponse {
    build_response(code, "text/plain; charset=utf-8", body.into())
}

pub(super) fn binary_response(body: Vec<u8>) -> HttpResponse {
    build_response(StatusCode::OK, "application/octet-stream", body.into())
}

pub(super) fn json<T: Serialize>(code: StatusCode, value: Option<&T>) -> HttpResponse {
    match value.map(serde_json::to_vec) {
        Some(Ok(body)) => build_response(code, "application/json", body.into()),
        _ => text(StatusCode::SERVICE_UNAVAILABLE, CORE_UNRESPONSIVE),
    }
}

pub(super) fn build_response(code: StatusCode, kind: &'static str, body: Bytes) -> HttpResponse {
    let response = Response::builder().status(code).header(CONTENT_TYPE, kind);
    response.body(Full::new(body)).expect("a status and one header are valid")
}

//! Authenticates and authorizes every admin request, and writes changes to the audit log.

use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Request, StatusCode};
use sunstar_acl::{DEFAULT_USER, LoginError, audit};
use sunstar_client::Credentials;
use sunstar_reactor::GroupError;

use super::context::{Context, HostStatsUpdater};
use super::csrf::HostNames;
use super::http::{CORE_UNRESPONSIVE, HttpResponse, json, read_body, refusal, text};
use super::permission::Permission::{BackUp, ChangeCluster, ListUsers, ManageNode, ReadKeyNames};
use super::permission::{AuthError, AuthRequest};
use super::query::{Query, QuerySender, query};
use super::routes::RequestTarget;

/// The maximum bytes of a request body that are written to the audit log.
const AUDIT_BODY_MAX: usize = 512;

pub(super) async fn handle_request(
    request: Request<Incoming>,
    client: SocketAddr,
    inbox: &QuerySender,
    names: &HostNames,
    update_host_stats: HostStatsUpdater,
) -> HttpResponse {
    let request = match read_body(request).await {
        Ok(request) => request,
        Err(cause) => return text(StatusCode::BAD_REQUEST, cause),
    };
    let (method, path, body) = (request.method(), request.uri().path(), request.body());
    let target = RequestTarget::new(method, path);
    let respond = async |user_at_address| match names.check_origin(request.headers()) {
        Some(rejection) if !target.is_read_only() => text(StatusCode::FORBIDDEN, rejection),
        _ => {
            let path_param = target.path_param();
            let request = &request;
            let context =
                Context { request, path_param, author: user_at_address, inbox, update_host_stats };
            target.dispatch(&context).await
        }
    };
    let Some(permission) = target.permission(body) else { return respond(String::new()).await };
    let route = format!("{method} {path}");
    // User changes contain passwords, so the user table editor logs them itself, with passwords removed.
    let is_audited = !method.is_safe() && matches!(permission, ManageNode | ChangeCluster | BackUp);
    let action = is_audited.then(|| (route.clone(), body.slice(..body.len().min(AUDIT_BODY_MAX))));
    let credentials = credentials_of(request.headers());
    let needs_password =
        matches!(permission, ListUsers | ReadKeyNames) && names.may_be_rebound(request.headers());
    let auth_request = AuthRequest { credentials, client, permission, needs_password, route };
    let author = match query(inbox, |responder| Query::Authorize(auth_request, responder)).await {
        Some(Ok(author)) => author,
        Some(Err(denied)) => return denied_response(&denied),
        None => return text(StatusCode::SERVICE_UNAVAILABLE, CORE_UNRESPONSIVE),
    };
    let mut line =
        action.map(|(route, body)| AuditLine { author: author.clone(), route, body, status: None });
    let response = respond(author).await;
    if let Some(line) = &mut line {
        line.status = Some(response.status());
    }
    response
}

/// An audit log entry. It is written on drop, so a client cannot avoid it by disconnecting.
struct AuditLine {
    author: String,
    route: String,
    body: Bytes,
    status: Option<StatusCode>,
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        // Omit a body that the handler rejected as invalid, because it may contain a stray password.
        let is_valid =
            self.status.is_none_or(|it| !it.is_client_error() || it == StatusCode::CONFLICT);
        let body = String::from_utf8_lossy(if is_valid { &self.body } else { &[] });
        let outcome = self.status.as_ref().map_or("unknown", StatusCode::as_str);
        audit(&self.author, format!("{} {body}", self.route).trim_end(), outcome);
    }
}

/// The credentials of a request's Basic authentication (RFC 7617). An empty name is the default user's, as in a Redis URL.
pub(super) fn credentials_of(headers: &HeaderMap) -> Option<Credentials> {
    let header = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (_, encoded) =
        header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    let mut parts = decoded.splitn(2, |&byte| byte == b':');
    let user = parts.next().filter(|name| !name.is_empty()).unwrap_or(DEFAULT_USER);
    Some(Credentials::new(user, parts.next()?))
}

fn denied_response(denied: &AuthError) -> HttpResponse {
    let (code, message, remedy) = match *denied {
        AuthError::LoginFailed(error) => {
            let (code, remedy) = match error {
                LoginError::NoCredentials | LoginError::InvalidCredentials => (
                    StatusCode::UNAUTHORIZED,
                    "use Basic authentication; `sunstar` takes --password-file, and the user from SUNSTAR_USER",
                ),
                LoginError::ProtectedMode => (StatusCode::FORBIDDEN, "or ask at 127.0.0.1"),
                LoginError::Throttled => (StatusCode::TOO_MANY_REQUESTS, "check the password"),
                LoginError::StaleUsers => {
                    (StatusCode::SERVICE_UNAVAILABLE, "the password may also be wrong")
                }
            };
            (code, error.to_string().trim_end_matches('.').to_owned(), remedy)
        }
        AuthError::MissingPermission(permission) => (
            StatusCode::FORBIDDEN,
            format!("NOPERM this takes {}", permission.acl_rule()),
            "grant it, or ask as another user",
        ),
        AuthError::ForeignName => (
            StatusCode::FORBIDDEN,
            "users and keys are shown under a name that this node does not have only after a password".to_owned(),
            "ask at the node's address, or log in as a user with a password",
        ),
        AuthError::NoQuorum => (
            StatusCode::SERVICE_UNAVAILABLE,
            "this node reaches no majority".to_owned(),
            "ask another node, or later",
        ),
    };
    let reason = if code.is_server_error() { GroupError::NoLeader } else { GroupError::Refused };
    let mut response = json(code, Some(&refusal(reason, message, remedy)));
    if code == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static(r#"Basic realm="sunstar", charset="UTF-8""#);
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_auth(header: &[u8]) -> Option<Credentials> {
        let value = HeaderValue::from_bytes(header).ok()?;
        credentials_of(&[(AUTHORIZATION, value)].into_iter().collect())
    }

    #[test]
    fn any_password_is_parsed_and_corrupt_headers_never_yield_it() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let password: Vec<u8> = (0..random.usize(1..20)).map(|_| random.u8(..)).collect();
            let encoded = BASE64_STANDARD.encode([b":", &password[..]].concat());
            let mut header = format!("bAsIc {encoded}").into_bytes();
            assert_eq!(parse_auth(&header).unwrap().parts(), (DEFAULT_USER, &password[..]));
            let at = random.usize(5..header.len());
            header[at] ^= random.u8(1..);
            let parsed = parse_auth(&header);
            assert!(parsed.is_none_or(|it| it.parts() != (DEFAULT_USER, &password[..])));
        }
    }
}

//! Every request passes here before its route: it is authenticated, checked, and logged if it changes something.

use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Request, StatusCode};
use sunstar_acl::{DEFAULT_USER, LoginError, audit};
use sunstar_client::Credentials;
use sunstar_reactor::{GroupReason, GroupRefusal};

use super::call::{Call, WithUsage};
use super::http::{Answer, SILENT, json, text, with_body};
use super::pages::Names;
use super::query::{Inbox, Query, query};
use super::rights::{Admission, Denied, Right};
use super::routes::Target;

/// Bytes of a body that the audit log shows.
const LOGGED_MAX: usize = 512;

pub(super) async fn admit(
    request: Request<Incoming>,
    from: SocketAddr,
    inbox: &Inbox,
    names: &Names,
    with_usage: WithUsage,
) -> Answer {
    let request = match with_body(request).await {
        Ok(request) => request,
        Err(cause) => return text(StatusCode::BAD_REQUEST, cause),
    };
    let (method, path, body) = (request.method(), request.uri().path(), request.body());
    let target = Target::new(method, path);
    let answer = async |author| match names.refusal(request.headers()) {
        Some(refusal) if !target.only_reads() => text(StatusCode::FORBIDDEN, refusal),
        _ => {
            let parameter = target.parameter();
            target.answer(&Call { request: &request, parameter, author, inbox, with_usage }).await
        }
    };
    let Some(right) = target.right(body) else { return answer(String::new()).await };
    let route = format!("{method} {path}");
    // Edits of users contain passwords, so the editor of users logs them itself, without the passwords.
    let action = (!method.is_safe()
        && matches!(right, Right::Manage | Right::Change | Right::BackUp))
    .then(|| (route.clone(), body.slice(..body.len().min(LOGGED_MAX))));
    let admission =
        Admission { credentials: credentials_of(request.headers()), from, right, route };
    let author = match query(inbox, |asker| Query::Admit(admission, asker)).await {
        Some(Ok(author)) => author,
        Some(Err(denied)) => return refuse(&denied),
        None => return text(StatusCode::SERVICE_UNAVAILABLE, SILENT),
    };
    let mut line =
        action.map(|(route, body)| AuditLine { author: author.clone(), route, body, status: None });
    let answer = answer(author).await;
    if let Some(line) = &mut line {
        line.status = Some(answer.status());
    }
    answer
}

/// A line of the audit log. It is written when dropped, so that hanging up does not keep a change out of the log.
struct AuditLine {
    author: String,
    route: String,
    body: Bytes,
    status: Option<StatusCode>,
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        // A body that its route has not understood may hold a stray password.
        let is_understood =
            self.status.is_none_or(|it| !it.is_client_error() || it == StatusCode::CONFLICT);
        let body = String::from_utf8_lossy(if is_understood { &self.body } else { &[] });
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
    Some(Credentials::new(
        parts.next().filter(|name| !name.is_empty()).unwrap_or(DEFAULT_USER),
        parts.next()?,
    ))
}

fn refuse(denied: &Denied) -> Answer {
    let (code, message, remedy) = match *denied {
        Denied::Login(error) => {
            let (code, remedy) = match error {
                LoginError::Missing | LoginError::Wrong => (
                    StatusCode::UNAUTHORIZED,
                    "use Basic authentication; `sunstar` takes --user and --password-file",
                ),
                LoginError::Protected => (StatusCode::FORBIDDEN, "set a password"),
                LoginError::Throttled => (StatusCode::TOO_MANY_REQUESTS, "check the password"),
                LoginError::Outdated => {
                    (StatusCode::SERVICE_UNAVAILABLE, "the password may also be wrong")
                }
            };
            (code, error.to_string().trim_end_matches('.').to_owned(), remedy)
        }
        Denied::Right(right) => (
            StatusCode::FORBIDDEN,
            format!("NOPERM this takes {}", right.rule()),
            "grant it, or ask as another user",
        ),
        Denied::CutOff => (
            StatusCode::SERVICE_UNAVAILABLE,
            "this node reaches no majority".to_owned(),
            "ask another node, or later",
        ),
    };
    let reason = if code.is_server_error() { GroupReason::NoLeader } else { GroupReason::Refused };
    let mut answer = json(code, Some(&GroupRefusal { reason, message, remedy: remedy.to_owned() }));
    if code == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static(r#"Basic realm="sunstar", charset="UTF-8""#);
        answer.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(header: &[u8]) -> Option<Credentials> {
        credentials_of(
            &[(AUTHORIZATION, HeaderValue::from_bytes(header).ok()?)].into_iter().collect(),
        )
    }

    #[test]
    fn any_password_is_read_and_a_damaged_header_is_not_taken_for_it() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let password: Vec<u8> = (0..random.usize(1..20)).map(|_| random.u8(..)).collect();
            let mut header =
                format!("bAsIc {}", BASE64_STANDARD.encode([b":", &password[..]].concat()))
                    .into_bytes();
            assert_eq!(read(&header).unwrap().parts(), (DEFAULT_USER, &password[..]));
            let at = random.usize(5..header.len());
            header[at] ^= random.u8(1..);
            assert!(read(&header).is_none_or(|it| it.parts() != (DEFAULT_USER, &password[..])));
        }
    }
}

//! Makes an error of `object_store` fit to show. It quotes settings, key files, URLs and whole responses, while the cause
//! of a failed backup goes to the log, to other nodes, and to users who may only monitor.
//!
//! Only the status, code and message of a response are shown, and URLs lose their password and query. `$NAME` replaces
//! the value of any of the store's variables, except for endpoints and values under six bytes.

use std::cmp::Reverse;
use std::fmt::Display;

use serde_json::Value;
use sunstar_base::collections::ColdSort;
use sunstar_placement::without_credentials;

use super::env_vars::confidential_env_vars;

const MESSAGE_CHARS_MAX: usize = 600;

/// Shorter values, such as `true`, are shown: they are no credentials, and occur in ordinary words.
const SECRET_BYTES_MIN: usize = 6;

/// Runs of this many letters and digits of a value are hidden too, because they outlast any escaping of the value.
const FRAGMENT_BYTES_MIN: usize = 12;

/// Returns `error` as one line of bounded length, without credentials.
pub(super) fn redact(error: &dyn Display) -> String {
    redact_with(&error.to_string(), &confidential_env_vars())
}

fn redact_with(text: &str, variables: &[(String, String)]) -> String {
    let text = without_response_body(text).unwrap_or_else(|| text.to_owned());
    let text = without_quoted_file(&text).unwrap_or(text);
    let text = without_values(text, variables);
    let words = text.split(|it: char| it.is_whitespace() || it.is_control());
    let words: Vec<_> = words.filter(|it| !it.is_empty()).map(without_credentials).collect();
    let mut line = words.join(" ");
    if let Some((end, _)) = line.char_indices().nth(MESSAGE_CHARS_MAX) {
        line.replace_range(end.., "…");
    }
    line
}

/// Keeps only the code and message of a response. The rest may echo the request, with a token that no variable holds.
fn without_response_body(text: &str) -> Option<String> {
    let (request, response) = text.split_once("status code: ")?;
    let (status, body) = response.split_once(": ")?;
    let element = |name| body.split_once(&format!("<{name}>"))?.1.split('<').next();
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    let fields = [&json["error"], &json["error"]["message"], &json["error_description"]];
    let mut parts = vec![status];
    parts.extend(["Code", "Message", "title"].into_iter().filter_map(element));
    parts.extend(fields.into_iter().filter_map(Value::as_str));
    Some(format!("{request}status code: {}", parts.join(": ")))
}

/// Removes the unexpected string that a JSON parser quotes, which is all of a key file that was encoded twice.
fn without_quoted_file(text: &str) -> Option<String> {
    let (before, quoted) = text.split_once("string \"")?;
    Some(format!("{before}string{}", quoted.rsplit_once('"')?.1))
}

/// Replaces each variable's value by its name. Ignores case, which a value loses in a host name.
fn without_values(mut text: String, variables: &[(String, String)]) -> String {
    let mut secrets = Vec::new();
    for (name, value) in variables {
        let whole = Some(value.trim()).filter(|it| it.len() >= SECRET_BYTES_MIN);
        let fragments = value.split(|it: char| !it.is_ascii_alphanumeric());
        let fragments = fragments.filter(|it| it.len() >= FRAGMENT_BYTES_MIN);
        secrets.extend(fragments.chain(whole).map(|it| (it.to_ascii_lowercase(), name)));
    }
    // A short value may occur within a long one, which would no longer be found if the short one were replaced first.
    secrets.cold_sort_by_key(|(secret, _)| Reverse(secret.len()));
    for (secret, name) in secrets {
        for (at, _) in text.to_ascii_lowercase().rmatch_indices(&secret) {
            text.replace_range(at..at + secret.len(), &format!("${name}"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_removed_and_the_cause_is_kept() {
        let key = "{\"project\": \"example\",\n\"key\": \"a/b+c\"}";
        let variables = [("PROJECT", "example"), ("FILE", key), ("SAS", "sig=Abcdefgh12345=")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        for (error, shown) in [
            (&*format!("cannot open {key}: too long"), "cannot open $FILE: too long"),
            ("bad\r\nsig%3Dabcdefgh12345%3D", "bad sig%3D$SAS%3D"),
            ("GET http://me:a/b@host:9/path?sig=x failed", "GET http://host:9/path failed"),
            ("az://container@account/a@b", "az://container@account/a@b"),
            (r#"type: string "{\"key\": 1}", expected a map"#, "type: string, expected a map"),
            ("status code: 400: <Code>Old</Code><Token>x</Token>", "status code: 400: Old"),
            (r#"status code: 400: {"error": "old", "token": "x"}"#, "status code: 400: old"),
            ("status code: 403 Forbidden: Authorization: x", "status code: 403 Forbidden"),
        ] {
            assert_eq!(redact_with(error, &variables), shown);
        }
    }

    #[test]
    fn a_long_error_is_cut_short() {
        assert_eq!(redact_with(&"é".repeat(100_000), &[]).chars().count(), MESSAGE_CHARS_MAX + 1);
    }
}

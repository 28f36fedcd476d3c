//! `sunstar put`, `append`, `get` and `delete`: one command on one key, by the native client.
//!
//! The client retries through failovers without executing anything twice. An outcome that it cannot determine within
//! `--timeout` is reported as unknown. The client's session ends with the process, so a script that repeats such a write
//! names it by a `sunstar session` and a sequence number, as Redis clients do with `ONCE`.

mod arguments;
mod outcome;
pub(super) mod watch;

use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use clap::ArgMatches;

use self::arguments::{KeyCommand, Request};
pub(super) use self::arguments::{commands, session_command};
use self::outcome::KeyCommandOutcome;
use crate::client::blocking::{Client, ConnectError};
use crate::client::{ClientError, Options, Reply};
use sunstar_cli::{ports, wants_json};
use sunstar_remote::admin_request::now;
use sunstar_remote::client_port;
use sunstar_remote::connection::auth_and_tls;

pub(super) fn run(name: &str, matches: &ArgMatches) -> ExitCode {
    let request = Request::from_args(name, matches).map_err(KeyCommandOutcome::Invalid);
    let outcome = request.and_then(|request| {
        let mut client = connect(matches)?;
        execute_request(&mut client, &request).map_err(KeyCommandOutcome::from)
    });
    outcome.unwrap_or_else(|failure| failure).report(wants_json(matches))
}

/// Runs `sunstar session`.
pub(super) fn open_session(matches: &ArgMatches) -> ExitCode {
    // A session is valid for all keys, so any key can route the call.
    let outcome = connect(matches).and_then(|mut client| {
        Ok(match client.call(b"", &[b"SESSION", b"OPEN"])?.value {
            Reply::Bulk(name) => KeyCommandOutcome::Session(String::from_utf8_lossy(&name).into()),
            other => KeyCommandOutcome::from_error_reply(other),
        })
    });
    outcome.unwrap_or_else(|failure| failure).report(wants_json(matches))
}

/// Connects, waiting for a node that is still starting. Fails early if the ports are closed or speak another protocol.
fn connect(matches: &ArgMatches) -> Result<Client, KeyCommandOutcome> {
    let targets: &Vec<String> =
        &matches.get_many("target").expect("it has a default").cloned().collect();
    let timeout: Duration = *matches.get_one("timeout").expect("it has a default");
    let failed = |error: ConnectError| match error {
        ConnectError::Refused(_) => KeyCommandOutcome::Rejected(format!(
            "{error}; check --user, --password-file and --cacert"
        )),
        _ => KeyCommandOutcome::Unreachable(error.to_string()),
    };
    // Probe with throwaway clients: a short connect timeout on the real client would also apply to its command.
    let until = now() + timeout;
    let mut span = Duration::from_micros(ports::WRONG_PROTOCOL_PROBE_DELAY.0);
    loop {
        match first_responsive_target(targets, span.min(until.saturating_duration_since(now()))) {
            Ok(target) => return try_connect(&target, timeout).map_err(failed),
            Err(ConnectError::Unreachable { .. }) => {
                check_ports(targets).map_err(KeyCommandOutcome::Unreachable)?;
            }
            Err(error) => return Err(failed(error)),
        }
        if now() >= until {
            let (addresses, seconds) = (targets.join(", "), timeout.as_secs());
            return Err(failed(ConnectError::Unreachable { addresses, seconds }));
        }
        span *= 2;
    }
}

/// Probes all targets in parallel, because a client tries them in turn and a hung node would use up the timeout.
fn first_responsive_target(targets: &[String], timeout: Duration) -> Result<String, ConnectError> {
    let (sender, answers) = mpsc::channel();
    for target in targets {
        let (sender, target) = (sender.clone(), target.clone());
        thread::Builder::new()
            .spawn(move || _ = sender.send(try_connect(&target, timeout).map(|_| target)))?;
    }
    drop(sender);
    let mut failure = ConnectError::NoAddress;
    for answer in answers {
        match answer {
            Ok(target) => return Ok(target),
            // Keep an earlier target's rejection as the error, because it is more informative than a timeout.
            Err(_) if matches!(failure, ConnectError::Refused(_)) => {}
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn try_connect(target: &str, timeout: Duration) -> Result<Client, ConnectError> {
    let options = Options::default().with_operation_timeout(timeout);
    Client::connect_with(&[target], options, auth_and_tls())
}

/// Fails if all ports in `targets` are closed, or all speak another protocol.
fn check_ports(targets: &[String]) -> Result<(), String> {
    if let Some(closed) = ports::describe_closed_ports(targets) {
        return Err(format!(
            "no node listens at {closed}; run `sunstar start` or `sunstar dev`, or name a node's --client-addr \
             with --target"
        ));
    }
    client_port::check_protocol(targets).map_err(|failure| failure.text)
}

fn execute_request(
    client: &mut Client,
    Request { verb, key, value, identity }: &Request,
) -> Result<KeyCommandOutcome, ClientError> {
    use KeyCommandOutcome::{Done, Length, NotFound, Value};
    if let Some((session, sequence)) = identity {
        let command: &[&[u8]] = match verb {
            KeyCommand::Put => &[b"SET", key, value],
            KeyCommand::Append => &[b"APPEND", key, value],
            KeyCommand::Delete => &[b"DEL", key],
            KeyCommand::Get => unreachable!("`get` takes no session"),
        };
        let sequence = sequence.to_string();
        let once: &[&[u8]] = &[b"ONCE", key, session.as_bytes(), sequence.as_bytes()];
        return Ok(match (verb, client.call(key, &[once, command].concat())?.value) {
            (KeyCommand::Put, Reply::Simple(_)) | (KeyCommand::Delete, Reply::Integer(1)) => Done,
            (KeyCommand::Append, Reply::Integer(length)) => Length(length),
            (KeyCommand::Delete, Reply::Integer(0)) => NotFound,
            (_, other) => KeyCommandOutcome::from_error_reply(other),
        });
    }
    Ok(match verb {
        KeyCommand::Put => client.put(key, value).map(|_| Done)?,
        KeyCommand::Append => Length(client.append(key, value)?.value),
        KeyCommand::Get => client.get(key)?.value.map_or(NotFound, Value),
        KeyCommand::Delete if client.delete(key)?.value => Done,
        KeyCommand::Delete => NotFound,
    })
}

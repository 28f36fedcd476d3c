//! Runs commands through redis-rs, as instructed by one order per line on standard input.
//!
//! ```text
//! sunstar-clients-redis-rs sync|async|cluster|cluster-async HOST:PORT
//!
//! FAMILY NUMBER            the commands of a family, on keys that hold the number
//! count KEY TIMES once     so many INCRs of the key, each exactly once
//! count KEY TIMES plain    the same as the library does it by itself
//! ```
//!
//! Each answer is one line: `right` and any details, `wrong` and the reply that Redis would have given, or
//! `broken` and the library's error.

mod endpoint;
mod families;

use std::io::{BufRead, Write};
use std::time::Duration;

use redis::{Cmd, RedisError};

use endpoint::{Endpoint, Way};

/// Why an order was not carried out as Redis would.
enum Failure {
    /// The actual reply, and the reply that Redis would have given.
    Wrong(String),
    Broken(String),
}

impl From<RedisError> for Failure {
    fn from(error: RedisError) -> Self {
        Self::Broken(error.to_string())
    }
}

impl From<OnceError> for Failure {
    fn from(error: OnceError) -> Self {
        match error {
            OnceError::Failed(error) => error.into(),
            OnceError::OutcomeUnknown(error) => Self::Broken(format!("outcome unknown: {error}")),
        }
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let way = Way::named(&arguments.next().ok_or("how to connect is missing")?)?;
    let address = arguments.next().ok_or("HOST:PORT is missing")?;
    let mut endpoint = Endpoint::open(way, &address)?;
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let order: Vec<&str> = line.split(' ').collect();
        let answer = match carry_out(&mut endpoint, &order) {
            Ok(said) => format!("right {said}"),
            Err(Failure::Wrong(what)) => format!("wrong {}", what.escape_debug()),
            Err(Failure::Broken(error)) => format!("broken {}", error.escape_debug()),
        };
        writeln!(std::io::stdout(), "{}", answer.trim_end())?;
    }
    Ok(())
}

fn carry_out(endpoint: &mut Endpoint, order: &[&str]) -> Result<String, Failure> {
    match *order {
        ["count", key, times, way] => {
            let times = times.parse().map_err(|_| Failure::Wrong(format!("count {times}")))?;
            if way == "once" {
                count_once(endpoint, key, times)
            } else {
                count(endpoint, key, times)
            }
        }
        [family, number] => {
            let carry_out = families::named(family)
                .ok_or_else(|| Failure::Wrong(format!("{family}: no such family")))?;
            carry_out(endpoint, &format!("{{{family}:{number}}}")).map(|()| String::new())
        }
        _ => Err(Failure::Wrong(format!("not understood: {order:?}"))),
    }
}

/// Increments a key repeatedly, each time exactly once, and returns its final value.
fn count_once(endpoint: &mut Endpoint, key: &str, times: u64) -> Result<String, Failure> {
    let session: String = endpoint.ask(redis::cmd("SESSION").arg("OPEN"))?;
    for sequence in 1..=times {
        let found: u64 = once(endpoint, key, &session, sequence, &["INCR", key])?;
        families::expect("ONCE … INCR", found, sequence)?;
    }
    Ok(endpoint.ask(&Cmd::get(key))?)
}

/// Increments a key with only the library's own retries, and also counts the errors.
fn count(endpoint: &mut Endpoint, key: &str, times: u64) -> Result<String, Failure> {
    let failed = (0..times).filter(|_| endpoint.ask::<u64>(&Cmd::incr(key, 1)).is_err()).count();
    let value: String = endpoint.ask(&Cmd::get(key))?;
    Ok(format!("{value}, {failed} errors"))
}

/// Why `once` has no reply.
enum OnceError {
    /// The command's own error.
    Failed(RedisError),
    /// The command may have run. Send it again only with the same session and sequence number.
    OutcomeUnknown(RedisError),
}

/// Executes a command at most once.
fn once<T: redis::FromRedisValue>(
    endpoint: &mut Endpoint,
    key: &str,
    session: &str,
    sequence: u64,
    command: &[&str],
) -> Result<T, OnceError> {
    let mut once = redis::cmd("ONCE");
    once.arg(key).arg(session).arg(sequence).arg(command);
    let mut attempt = 0;
    loop {
        match endpoint.ask(&once) {
            Ok(reply) => return Ok(reply),
            Err(error) if is_own_error(&error) => return Err(OnceError::Failed(error)),
            Err(error) if attempt == 9 || error.code() == Some("SESSION_EXPIRED") => {
                return Err(OnceError::OutcomeUnknown(error));
            }
            Err(_) => std::thread::sleep(Duration::from_millis(20 << attempt)),
        }
        attempt += 1;
    }
}

/// Whether an error is the command's own. A refusal says nothing about earlier attempts.
fn is_own_error(error: &RedisError) -> bool {
    const REFUSALS: &str = "UNCERTAIN LOADING CLUSTERDOWN TRYAGAIN MOVED OOM MISCONF NOREPLICAS SESSION_EXPIRED \
                            NOAUTH WRONGPASS NOPERM DENIED";
    error.code().is_some_and(|code| !REFUSALS.split(' ').any(|it| it == code))
        && !error.detail().is_some_and(|it| it.starts_with("max number"))
}

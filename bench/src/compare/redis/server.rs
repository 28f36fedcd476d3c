//! Redis as a process, and what servers of its protocol say of themselves.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use sunstar_testbed::free_address;
use sunstar_testbed::resp::Connection;

use crate::child::{Interrupt, Server};
use crate::error::BenchError;
use crate::nodes::CERTIFICATE;

/// How long a server may take to start.
const PATIENCE: Duration = Duration::from_mins(1);

/// How long it may take to answer.
const ANSWER_PATIENCE: Duration = Duration::from_secs(5);

/// Makes sure that a program runs.
///
/// # Errors
/// `Missing`, with the Debian package that has it.
pub(super) fn find(program: &str, package: &str) -> Result<(), BenchError> {
    let version = Command::new(program)
        .arg("--version")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    match version {
        Ok(status) if status.success() => Ok(()),
        _ => Err(BenchError::Missing(format!(
            "`{program}` cannot be run; install it with `apt-get install {package}` (Debian, Ubuntu)"
        ))),
    }
}

/// A running Redis. It is killed when it is dropped.
#[derive(Debug)]
pub(super) struct Redis {
    server: Server,
    address: SocketAddr,
}

impl Redis {
    /// Starts one under `directory`, and waits until it answers. `is_synced`: every write is on the disk
    /// before it is answered; else nothing is kept.
    ///
    /// # Errors
    /// If it ends, or does not answer in time.
    pub(super) fn start(
        directory: &Path,
        is_synced: bool,
        tls: bool,
        interrupt: &Interrupt,
    ) -> Result<Self, BenchError> {
        let (mut address, tls_port) = (free_address(), free_address().port());
        let log = directory.join("redis.log");
        let mut arguments = arguments(address.port(), directory, is_synced);
        if tls {
            // Redis reads the files in its directory.
            let flags = format!(
                "--tls-port {tls_port} --tls-cert-file {CERTIFICATE} --tls-key-file {CERTIFICATE} --tls-auth-clients no"
            );
            arguments.extend(flags.split(' ').map(str::to_owned));
        }
        let mut server = Server::start("redis-server", Path::new("redis-server"), arguments, &log)?;
        interrupt.wait_until("Redis answers", PATIENCE, || {
            server.check_alive()?;
            Ok(ask(address, "PING").is_ok_and(|reply| reply.starts_with("+PONG")))
        })?;
        if tls {
            address.set_port(tls_port);
        }
        Ok(Self { server, address })
    }

    pub(super) fn pid(&self) -> u32 {
        self.server.pid()
    }

    pub(super) const fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Snapshots and rewriting of the log are off: they would cost Redis CPU time.
fn arguments(port: u16, directory: &Path, is_synced: bool) -> Vec<String> {
    let directory = directory.display().to_string();
    let port = port.to_string();
    let pairs = [
        ("port", port.as_str()),
        ("bind", "127.0.0.1"),
        ("dir", directory.as_str()),
        ("save", ""),
        ("appendonly", if is_synced { "yes" } else { "no" }),
        ("appendfsync", "always"),
        ("auto-aof-rewrite-percentage", "0"),
    ];
    pairs.into_iter().flat_map(|(name, value)| [format!("--{name}"), value.to_owned()]).collect()
}

/// Waits until every node says of all that they serve clients of Redis, and who leads the slots.
///
/// # Errors
/// If they do not in time.
pub(super) fn await_cluster(doors: &[SocketAddr], interrupt: &Interrupt) -> Result<(), BenchError> {
    interrupt.wait_until("every node knows the others' doors", PATIENCE, || {
        Ok(doors.iter().all(|&door| {
            let knows_all =
                |nodes: String| doors.iter().all(|other| nodes.contains(&other.to_string()));
            ask(door, "CLUSTER INFO").is_ok_and(|info| info.contains("cluster_state:ok"))
                && ask(door, "CLUSTER NODES").is_ok_and(knows_all)
        }))
    })
}

/// What a server says to a line of words.
fn ask(address: SocketAddr, line: &str) -> std::io::Result<String> {
    let mut connection = Connection::try_connect(address)?;
    connection.stream().set_read_timeout(Some(ANSWER_PATIENCE))?;
    Ok(connection.ask_all(&[line])?.remove(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_says_what_to_install() {
        let error = find("/nonexistent/redis-server", "redis-server").expect_err("there is none");
        assert!(matches!(error, BenchError::Missing(_)));
        assert!(error.to_string().contains("apt-get install redis-server"), "{error}");
    }

    #[test]
    fn a_synced_log_is_asked_for_or_none() {
        let flags = |is_synced| arguments(7, Path::new("/d"), is_synced).join(" ");
        assert!(flags(true).contains("--appendonly yes --appendfsync always"));
        assert!(flags(false).contains("--save  --appendonly no"));
    }
}

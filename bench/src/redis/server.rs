//! Redis or Valkey as a process, and what servers of its protocol say of themselves.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use sunstar_testbed::free_address;
use sunstar_testbed::resp::Connection;

use crate::child::{Interrupt, Server, consult};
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
pub(crate) fn find(program: &str, package: &str) -> Result<(), BenchError> {
    let remedy = format!("install it with `apt-get install {package}` (Debian, Ubuntu)");
    consult(Path::new(program), "--version", &remedy).map(|_| ())
}

/// A running Redis. It is killed when it is dropped.
#[derive(Debug)]
pub(crate) struct Redis {
    server: Server,
    address: SocketAddr,
}

impl Redis {
    /// Starts one under `directory`, and waits until it answers. `is_synced`: every write is on the disk
    /// before it is answered; else nothing is kept.
    ///
    /// # Errors
    /// If it ends, or does not answer in time.
    pub(crate) fn start(
        program: &Path,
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
        let mut server = Server::start(program.display().to_string(), program, arguments, &log)?;
        interrupt.wait_until("Redis answers", PATIENCE, || {
            server.check_alive()?;
            Ok(ask(address, "PING").is_ok_and(|reply| reply.starts_with("+PONG")))
        })?;
        if tls {
            address.set_port(tls_port);
        }
        Ok(Self { server, address })
    }

    /// Makes `replicas` follow this server, and waits until they do.
    ///
    /// # Errors
    /// If one refuses, or does not follow in time.
    pub(crate) fn replicate_to(
        &self,
        replicas: &[Self],
        interrupt: &Interrupt,
    ) -> Result<(), BenchError> {
        // By default a primary waits five seconds for more replicas.
        query(self.address, "CONFIG SET repl-diskless-sync-delay 0")?;
        let follow = format!("REPLICAOF {} {}", self.address.ip(), self.address.port());
        for replica in replicas {
            query(replica.address, &follow)?;
        }
        interrupt.wait_until("the replicas follow", PATIENCE, || {
            Ok(self.replicas_online()? == replicas.len())
        })
    }

    /// How many replicas receive this server's writes.
    ///
    /// # Errors
    /// If it does not answer.
    pub(crate) fn replicas_online(&self) -> Result<usize, BenchError> {
        Ok(query(self.address, "INFO replication")?.matches("state=online").count())
    }

    /// Lets it rewrite its log whenever that has doubled, which is the default of Redis and Valkey.
    ///
    /// # Errors
    /// If it refuses.
    pub(crate) fn allow_rewrites(&self) -> Result<(), BenchError> {
        query(self.address, "CONFIG SET auto-aof-rewrite-percentage 100").map(|_| ())
    }

    /// # Errors
    /// If it does not answer.
    pub(crate) fn is_rewriting(&self) -> Result<bool, BenchError> {
        Ok(info(self.address, "persistence", "aof_rewrite_in_progress")? != 0)
    }

    pub(crate) fn kill(&mut self) {
        self.server.kill();
    }

    /// Starts it anew on its files, without waiting until it has loaded them.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn restart(&mut self) -> Result<(), BenchError> {
        self.server.restart()
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        self.server.resident_bytes()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.server.pid()
    }

    pub(crate) const fn address(&self) -> SocketAddr {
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
pub(crate) fn await_cluster(
    gateways: &[SocketAddr],
    interrupt: &Interrupt,
) -> Result<(), BenchError> {
    interrupt.wait_until("every node knows the others' gateways", PATIENCE, || {
        Ok(gateways.iter().all(|&gateway| {
            let knows_all =
                |nodes: String| gateways.iter().all(|other| nodes.contains(&other.to_string()));
            ask(gateway, "CLUSTER INFO").is_ok_and(|info| info.contains("cluster_state:ok"))
                && ask(gateway, "CLUSTER NODES").is_ok_and(knows_all)
        }))
    })
}

/// How many keys a server holds.
///
/// # Errors
/// If it does not say.
pub(crate) fn key_count(address: SocketAddr) -> Result<u64, BenchError> {
    count(address, "DBSIZE")
}

/// The reply to a command that counts, such as `LLEN queue`.
///
/// # Errors
/// If it is no count.
pub(crate) fn count(address: SocketAddr, line: &str) -> Result<u64, BenchError> {
    let reply = query(address, line)?;
    let count = reply.trim_start_matches(':').parse();
    count.map_err(|_| BenchError::Failed(format!("{line} at {address}: {reply}")))
}

/// The bytes that a server counts as in use.
///
/// # Errors
/// If it does not say.
pub(crate) fn used_memory(address: SocketAddr) -> Result<u64, BenchError> {
    info(address, "memory", "used_memory")
}

/// A number from a section of `INFO`.
fn info(address: SocketAddr, section: &str, name: &str) -> Result<u64, BenchError> {
    let reply = query(address, &format!("INFO {section}"))?;
    number_in(&reply, name)
        .ok_or_else(|| BenchError::Failed(format!("INFO at {address} has no {name}: {reply}")))
}

/// The field `name` of a reply to `INFO`.
pub(crate) fn number_in(info: &str, name: &str) -> Option<u64> {
    let (_, rest) = info.split_once(&format!("{name}:"))?;
    rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}

/// Like `ask`, but an error reply fails too.
fn query(address: SocketAddr, line: &str) -> Result<String, BenchError> {
    let reply = ask(address, line).map_err(BenchError::io(format!("{line} at {address}")))?;
    if reply.starts_with('-') {
        return Err(BenchError::Failed(format!("{line} at {address}: {reply}")));
    }
    Ok(reply)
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

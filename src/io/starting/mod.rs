//! Reports startup progress: every second to the log and systemd, and on request at the administration port.
//!
//! Cores block while they recover, so a separate thread does this. Orchestrators treat a port that accepts but does not
//! respond as a hung process, so `/livez` returns 200 from the start, and other paths return 503 with the progress.
//! Redis clients get `LOADING`. Once loaded, the cores take over the ports, and the thread continues to report how much
//! of the log is applied.

mod loading;

use std::io::{self, Read};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use sunstar_base::{Micros, NodeId, Time};
use sunstar_tls::{HANDSHAKE_BYTE, Stream};

use crate::data_dir::RecoveryProgress;
use crate::security::{PortKind, Security};
use crate::system::{Clock, service_manager, threads};

/// How often the startup thread polls the node's ports for new connections.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const LOG_INTERVAL: Micros = Micros::from_secs(1);
/// How often progress is logged while replay is stalled for lack of a quorum or memory.
const STALLED_LOG_INTERVAL: Micros = Micros::from_secs(10);
/// The startup time after which Redis clients get `LOADING` instead of waiting.
const LOADING_REPLY_DELAY: Micros = Micros::from_secs(1);
/// The maximum number of Redis clients served concurrently during startup.
const CLIENTS_MAX: u64 = 128;
/// How long a client may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(200);
const REQUEST_BYTES_MAX: usize = 4096;

/// Clones of the listeners, which the startup thread serves until the cores are loaded.
pub(crate) struct Ports {
    pub(crate) admin: Option<TcpListener>,
    pub(crate) resp: Vec<TcpListener>,
    pub(crate) security: Security,
}

/// Reports startup progress until all cores have recovered or this is dropped.
pub(crate) struct StartupReporter {
    pub(crate) progress: Arc<RecoveryProgress>,
    started_at: Time,
    clock: Clock,
    /// Sends each new phase to the reporting thread, which exits when this is dropped.
    phase_sender: Sender<Phase>,
}

/// A node's startup phase before its cores are loaded.
#[derive(PartialEq)]
enum Phase {
    /// The node is discovering its cluster. The text says what it is waiting for; `None` while it only listens for
    /// former peers.
    Discovering(Option<String>),
    /// The node is reading its data directory.
    Loading { is_single_node: bool },
}

impl StartupReporter {
    /// Starts the thread that reports progress and serves the ports.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub(crate) fn spawn(
        node: NodeId,
        cores: usize,
        clock: Clock,
        ports: Ports,
    ) -> io::Result<Self> {
        let progress = Arc::new(RecoveryProgress::new(cores));
        let (phase_sender, inbox) = channel();
        let started_at = clock.now();
        let phase = Phase::Loading { is_single_node: false };
        let thread = ReporterThread { node, phase, progress: progress.clone(), started_at, clock };
        threads::spawn("starting", move || thread.run(ports, &inbox))?;
        Ok(Self { progress, started_at, clock, phase_sender })
    }

    /// Reports that the node is discovering its cluster. `waiting_for` says what delays it, if anything.
    pub(crate) fn report_discovering(&self, waiting_for: Option<String>) {
        _ = self.phase_sender.send(Phase::Discovering(waiting_for));
    }

    /// Reports that the node has identified its cluster, which has `nodes` nodes, and is loading.
    pub(crate) fn report_loading(&self, nodes: usize) {
        _ = self.phase_sender.send(Phase::Loading { is_single_node: nodes == 1 });
    }

    /// Notes that a core has applied its log. The last core logs a summary of the recovery.
    pub(crate) fn record_core_recovered(&self, node: NodeId) {
        if self.progress.mark_core_recovered() {
            let since = self.clock.now().since(self.started_at);
            let report = self.progress.report(since);
            tracing::info!(
                %node,
                bytes = report.done_bytes(),
                took_ms = since.0 / 1_000,
                mb_per_s = report.mb_per_second(),
                "all cores have recovered"
            );
        }
    }
}

struct ReporterThread {
    node: NodeId,
    phase: Phase,
    progress: Arc<RecoveryProgress>,
    started_at: Time,
    clock: Clock,
}

impl ReporterThread {
    fn run(mut self, ports: Ports, phases: &Receiver<Phase>) {
        let (mut reported_at, mut clients, mut interval) =
            (self.started_at, Vec::new(), LOG_INTERVAL);
        service_manager::notify_recovering(&self.status_line());
        while self.poll_phase(phases) && !self.progress.is_loaded() {
            let waits = matches!(self.phase, Phase::Discovering(Some(_)));
            if self.take_report_due(&mut reported_at, if waits { interval } else { LOG_INTERVAL }) {
                tracing::info!(node = %self.node, "{}", self.status_line());
                if waits {
                    interval = STALLED_LOG_INTERVAL;
                    service_manager::notify_ready(&self.status_line());
                } else {
                    service_manager::notify_recovering(&self.status_line());
                }
            }
            self.serve_admin_port(&ports);
            self.serve_redis_port(&ports, &mut clients);
        }
        drop(ports);
        if self.progress.is_loaded() {
            self.report_replay_progress(reported_at, || {
                phases.recv_timeout(POLL_INTERVAL) != Err(RecvTimeoutError::Disconnected)
            });
        }
    }

    /// Waits up to one poll interval for a phase change. Returns whether the node is still running.
    fn poll_phase(&mut self, phases: &Receiver<Phase>) -> bool {
        match phases.recv_timeout(POLL_INTERVAL) {
            Ok(phase) => {
                self.phase = phases.try_iter().last().unwrap_or(phase);
                if matches!(self.phase, Phase::Loading { .. }) {
                    self.started_at = self.clock.now();
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return false,
        }
        true
    }

    /// Reports log replay progress. Only a single-node cluster delays systemd readiness until replay ends, and only
    /// while replay advances.
    fn report_replay_progress(&self, mut reported_at: Time, is_running: impl Fn() -> bool) {
        let (mut last_remaining, mut is_awaited) =
            (u64::MAX, self.phase == Phase::Loading { is_single_node: true });
        if !is_awaited {
            service_manager::notify_ready(&self.status_line());
        }
        while !self.progress.is_recovered() {
            let remaining = self.progress.unapplied_entries();
            let is_stalled = remaining == last_remaining;
            let interval = if is_stalled { STALLED_LOG_INTERVAL } else { LOG_INTERVAL };
            if self.take_report_due(&mut reported_at, interval) {
                let reason = if is_stalled { "; waiting for a leader or for memory" } else { "" };
                let line = format!("{}{reason}", self.status_line());
                tracing::info!(node = %self.node, "{line}");
                (last_remaining, is_awaited) = (remaining, is_awaited && !is_stalled);
                if is_awaited {
                    service_manager::notify_recovering(&line);
                } else {
                    service_manager::notify_ready(&line);
                }
            }
            if !is_running() {
                return;
            }
        }
        service_manager::notify_ready("running");
    }

    fn take_report_due(&self, reported_at: &mut Time, interval: Micros) -> bool {
        let now = self.clock.now();
        let is_due = now.since(*reported_at) >= interval;
        if is_due {
            *reported_at = now;
        }
        is_due
    }

    /// Returns the startup progress as one line. Tools recognize a starting node by its first word.
    fn status_line(&self) -> String {
        match &self.phase {
            Phase::Discovering(Some(waiting_for)) => format!("recovering: {waiting_for}"),
            Phase::Discovering(None) => {
                "recovering: listening for former peers before founding a cluster".to_owned()
            }
            Phase::Loading { .. } => {
                self.progress.report(self.clock.now().since(self.started_at)).to_string()
            }
        }
    }

    fn serve_admin_port(&self, ports: &Ports) {
        while let Some(admin) = &ports.admin
            && let Ok((stream, address)) = admin.accept()
        {
            // Plaintext is accepted in every TLS mode, since the response reveals no more than a health probe.
            let opened = negotiate_tls(stream, &ports.security, PortKind::Admin, REQUEST_TIMEOUT);
            if let Err(error) = opened.and_then(|stream| self.respond_http(stream)) {
                tracing::debug!(%address, %error, "administration connection closed");
            }
        }
    }

    /// Gives each new Redis client a thread, until a core accepts them itself.
    fn serve_redis_port(&self, ports: &Ports, clients: &mut Vec<JoinHandle<()>>) {
        // Do not reply `LOADING` on a new node, which has nothing to load and will serve shortly.
        let is_new = self.phase == Phase::Discovering(None) || self.progress.is_first_start();
        if self.clock.now().since(self.started_at) < LOADING_REPLY_DELAY || is_new {
            return;
        }
        clients.retain(|client| !client.is_finished());
        // Limit the clients, at two descriptors each, so that the cores can still open their log segments.
        let share = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 16;
        for listener in &ports.resp {
            while (clients.len() as u64) < CLIENTS_MAX.min(share)
                && self.progress.no_core_loaded()
                && let Ok((stream, _)) = listener.accept()
            {
                let (security, progress) = (ports.security.clone(), self.progress.clone());
                let answer = move || {
                    loop {
                        let stream = stream.try_clone()?;
                        match negotiate_tls(stream, &security, PortKind::Resp, REQUEST_TIMEOUT) {
                            // Retry after a read timeout, because a client may connect long before its first command.
                            Err(error)
                                if error.kind() == io::ErrorKind::WouldBlock
                                    && progress.no_core_loaded() => {}
                            opened => return loading::serve_client(opened?, &progress),
                        }
                    }
                };
                clients.extend(threads::spawn("loading", move || drop(answer())));
            }
        }
    }

    fn respond_http(&self, mut stream: impl Stream) -> io::Result<()> {
        let request = read_request(&mut stream)?;
        let (method, path) = request.split_once(' ').unwrap_or_default();
        let (code, body) = match path.split([' ', '?']).next() {
            Some("/livez") => ("200 OK", "ok\n".to_owned()),
            _ => ("503 Service Unavailable", format!("{}\n", self.status_line())),
        };
        let length = body.len();
        let body = if method == "HEAD" { "" } else { &body };
        write!(
            stream,
            "HTTP/1.1 {code}\r\ncontent-type: text/plain; charset=utf-8\r\n\
             content-length: {length}\r\nconnection: close\r\n\r\n{body}"
        )
    }
}

/// Waits for the first byte, which says whether the connection uses TLS. The administration port never requires it.
pub(crate) fn negotiate_tls(
    stream: TcpStream,
    security: &Security,
    port: PortKind,
    timeout: Duration,
) -> io::Result<Box<dyn Stream>> {
    set_timeouts(&stream, timeout)?;
    let mut first = [0];
    stream.peek(&mut first)?;
    Ok(match security.tls.as_ref().filter(|_| first == [HANDSHAKE_BYTE]) {
        Some(tls) if port == PortKind::Peer => tls.accept_node().over(stream),
        Some(tls) => tls.accept_client().over(stream),
        None if port == PortKind::Admin || security.accepts_plaintext(port) => Box::new(stream),
        None => return Err(io::ErrorKind::PermissionDenied.into()),
    })
}

pub(crate) fn set_timeouts(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))
}

/// Reads an HTTP request, or as much of it as arrives in time.
fn read_request(stream: &mut impl Read) -> io::Result<String> {
    let mut request = String::new();
    while !is_request_complete(&request) && request.len() < REQUEST_BYTES_MAX {
        let mut bytes = [0; 512];
        match stream.read(&mut bytes)? {
            0 => break,
            count => request.push_str(&String::from_utf8_lossy(&bytes[..count])),
        }
    }
    Ok(request)
}

/// Whether an HTTP request is complete. The body counts, because closing with unread bytes would
/// reset the connection before the answer is read.
fn is_request_complete(request: &str) -> bool {
    let Some((head, body)) = request.split_once("\r\n\r\n") else { return false };
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    let length = fields.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    body.len() >= length.and_then(|(_, value)| value.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io::Write;

    use super::*;

    pub(crate) fn send_request(address: std::net::SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(address).expect("taken");
        stream.write_all(request.as_bytes()).expect("taken");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("text");
        answer
    }

    #[test]
    fn a_node_that_recovers_is_alive_and_not_ready() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("possible");
        let address = listener.local_addr().expect("bound");
        let admin = Some(listener.try_clone().expect("descriptors are left"));
        let ports = Ports { admin, resp: Vec::new(), security: Security::default() };
        let reporter =
            StartupReporter::spawn(NodeId(1), 2, Clock::start(), ports).expect("a thread");
        reporter.progress.add_total_bytes(3_000_000);
        reporter.progress.add_done_bytes(1_000_000);
        reporter.progress.mark_core_loaded();
        let request =
            |path: &str| send_request(address, &format!("GET {path} HTTP/1.1\r\nhost: n\r\n\r\n"));
        assert!(request("/livez").starts_with("HTTP/1.1 200 OK\r\n"));
        let ready = request("/readyz");
        assert!(ready.starts_with("HTTP/1.1 503 "), "{ready}");
        assert!(ready.contains("recovering: 1 of 2 cores, 1 of 3 MB"), "{ready}");
        let head = send_request(address, "HEAD /livez HTTP/1.1\r\nhost: n\r\n\r\n");
        assert!(head.starts_with("HTTP/1.1 200 OK\r\n") && head.ends_with("\r\n\r\n"), "{head}");
        assert!(send_request(address, "\r\n\r\n").starts_with("HTTP/1.1 503 "));
        let post = send_request(address, "POST /placement HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}");
        assert!(post.contains("recovering: 1 of 2 cores"), "{post}");
    }

    #[test]
    fn redis_clients_get_loading_errors_until_a_core_serves() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("possible");
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).expect("taken");
        let ports = Ports { admin: None, resp: vec![listener], security: Security::default() };
        let reporter =
            StartupReporter::spawn(NodeId(1), 1, Clock::start(), ports).expect("a thread");
        reporter.progress.add_total_bytes(1_000);
        reporter.progress.add_done_bytes(500);
        let error = "-LOADING Redis is loading the dataset in memory (10% done)\r\n";
        let info = "$50\r\n# Persistence\r\nloading:1\r\nloading_loaded_perc:10\r\n\r\n";
        for (request, expected) in [
            ("PING\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1\r\n$4\r\nIN", error.repeat(2)),
            ("FO\r\n", info.to_owned()),
        ] {
            client.write_all(request.as_bytes()).expect("taken");
            let mut answer = vec![0; expected.len()];
            client.read_exact(&mut answer).expect("answered");
            assert_eq!(String::from_utf8_lossy(&answer), expected);
        }
        reporter.progress.mark_core_loaded();
        assert_eq!(client.read(&mut [0]).expect("closed in order"), 0);
    }
}

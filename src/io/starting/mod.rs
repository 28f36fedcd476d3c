//! A node that does not serve yet: tells how far it is, each second to the log and systemd and, at the
//! administration port, whenever asked.
//!
//! Cores block while they recover, so a plain thread does it. Orchestrators take a port that accepts and
//! says nothing for a hung process: `/livez` is answered with 200 from the start, everything else with
//! 503 and how far it is. Redis clients get `LOADING`. Once the cores are loaded they take the ports over, and
//! the thread goes on telling how much of the log is applied.

mod loading;

use std::io::{self, Read};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use sunstar_base::{Micros, NodeId, Time};
use sunstar_tls::{HANDSHAKE_BYTE, NodeTls, Stream};

use crate::data_dir::Progress;
use crate::security::{Port, Security};
use crate::system::{Clock, service_manager, threads};

/// The name by which log filters know this file's events.
const LOG_TARGET: &str = "sunstar_io::admin::starting";

/// How often the ports are polled.
const INTERVAL: Duration = Duration::from_millis(50);
/// How often the progress is logged.
const LINE_INTERVAL: Micros = Micros::from_secs(1);
/// How often the progress is logged while nothing is applied, for want of a majority or of memory.
const STILL_LINE_INTERVAL: Micros = Micros::from_secs(10);
/// How long a start lasts before Redis clients get `LOADING`. Until then they only wait.
const LOADING_AFTER: Micros = Micros::from_secs(1);
/// Redis clients that are answered at once, at most. The others wait.
const CLIENTS_MAX: u64 = 128;
/// How long a client may take to send its request.
const REQUEST_TIME: Duration = Duration::from_millis(200);
/// Bytes of a request, at most.
const REQUEST_MAX: usize = 4096;

/// Copies of the listeners that are answered until the cores are loaded.
pub(crate) struct Ports {
    pub(crate) admin: Option<TcpListener>,
    pub(crate) resp: Vec<TcpListener>,
    pub(crate) security: Security,
}

/// Reports the progress of a start, until all cores have recovered or this is dropped.
pub(crate) struct Starting {
    pub(crate) progress: Arc<Progress>,
    /// When the start began.
    began: Time,
    clock: Clock,
    /// Tells the thread of each new phase. Dropping the sender ends the thread.
    phases: Sender<Phase>,
}

/// What a node does before its cores are loaded.
#[derive(PartialEq)]
enum Phase {
    /// The node does not know its cluster yet. The text says what it waits for, unless it only
    /// listens for former peers.
    Seeking(Option<String>),
    /// The node reads its data directory. `is_alone`: it is the whole cluster.
    Loading { is_alone: bool },
}

impl Starting {
    /// Starts the thread that reports the progress and answers at the ports.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub(crate) fn begin(
        node: NodeId,
        cores: usize,
        clock: Clock,
        ports: Ports,
    ) -> io::Result<Self> {
        let progress = Arc::new(Progress::new(cores));
        let (phases, inbox) = channel();
        let began = clock.now();
        let teller = Teller {
            node,
            phase: Phase::Loading { is_alone: false },
            progress: progress.clone(),
            began,
            clock,
        };
        let tell = move || teller.tell(ports, &inbox);
        threads::spawn("starting", tell)?;
        Ok(Self { progress, began, clock, phases })
    }

    /// The node does not know its cluster yet. `obstacle`: what it waits for, unless it only listens for former peers.
    pub(crate) fn seeks_cluster(&self, obstacle: Option<String>) {
        _ = self.phases.send(Phase::Seeking(obstacle));
    }

    /// The node knows its cluster, which has `nodes` nodes.
    pub(crate) fn knows_cluster(&self, nodes: usize) {
        _ = self.phases.send(Phase::Loading { is_alone: nodes == 1 });
    }

    /// Notes that a core has applied its log. The last core logs a summary of the recovery.
    pub(crate) fn core_recovered(&self, node: NodeId) {
        if self.progress.core_recovered() {
            let since = self.clock.now().since(self.began);
            let standing = self.progress.at(since);
            tracing::info!(
                target: LOG_TARGET, %node,
                bytes = standing.bytes(),
                took_ms = since.0 / 1_000,
                mb_per_s = standing.rate(),
                "all cores have recovered"
            );
        }
    }
}

/// The state of the thread that reports the progress of a start.
struct Teller {
    node: NodeId,
    phase: Phase,
    progress: Arc<Progress>,
    began: Time,
    clock: Clock,
}

impl Teller {
    fn tell(mut self, ports: Ports, phases: &Receiver<Phase>) {
        let (mut told_at, mut clients, mut interval) = (self.began, Vec::new(), LINE_INTERVAL);
        service_manager::recovering(&self.standing());
        while self.follow(phases) && !self.progress.is_loaded() {
            let waits = matches!(self.phase, Phase::Seeking(Some(_)));
            if self.is_due(&mut told_at, if waits { interval } else { LINE_INTERVAL }) {
                tracing::info!(target: LOG_TARGET, node = %self.node, "{}", self.standing());
                if waits {
                    interval = STILL_LINE_INTERVAL;
                    service_manager::ready(&self.standing());
                } else {
                    service_manager::recovering(&self.standing());
                }
            }
            self.answer_administrators(&ports);
            self.answer_clients(&ports, &mut clients);
        }
        drop(ports);
        if self.progress.is_loaded() {
            self.tell_replay(told_at, || {
                phases.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Disconnected)
            });
        }
    }

    /// Waits a moment, and takes the newest phase. Returns whether the node still runs.
    fn follow(&mut self, phases: &Receiver<Phase>) -> bool {
        match phases.recv_timeout(INTERVAL) {
            Ok(phase) => {
                self.phase = phases.try_iter().last().unwrap_or(phase);
                if matches!(self.phase, Phase::Loading { .. }) {
                    self.began = self.clock.now();
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return false,
        }
        true
    }

    /// Reports the progress of applying the log. Only a node that needs no other lets systemd wait
    /// for its log to be applied, and only while that goes on.
    fn tell_replay(&self, mut told_at: Time, goes_on: impl Fn() -> bool) {
        let (mut told_left, mut is_awaited) =
            (u64::MAX, self.phase == Phase::Loading { is_alone: true });
        if !is_awaited {
            service_manager::ready(&self.standing());
        }
        while !self.progress.is_recovered() {
            let left = self.progress.entries_left();
            let is_still = left == told_left;
            if self.is_due(&mut told_at, if is_still { STILL_LINE_INTERVAL } else { LINE_INTERVAL })
            {
                let why = if is_still { "; waiting for a leader or for memory" } else { "" };
                let line = format!("{}{why}", self.standing());
                tracing::info!(target: LOG_TARGET, node = %self.node, "{line}");
                (told_left, is_awaited) = (left, is_awaited && !is_still);
                if is_awaited {
                    service_manager::recovering(&line);
                } else {
                    service_manager::ready(&line);
                }
            }
            if !goes_on() {
                return;
            }
        }
        service_manager::ready("running");
    }

    fn is_due(&self, told_at: &mut Time, interval: Micros) -> bool {
        let now = self.clock.now();
        let is_due = now.since(*told_at) >= interval;
        if is_due {
            *told_at = now;
        }
        is_due
    }

    /// The progress of the start in one line. Programs recognize a starting node by its first word.
    fn standing(&self) -> String {
        match &self.phase {
            Phase::Seeking(Some(obstacle)) => format!("recovering: {obstacle}"),
            Phase::Seeking(None) => {
                "recovering: listening for former peers before founding a cluster".to_owned()
            }
            Phase::Loading { .. } => {
                self.progress.at(self.clock.now().since(self.began)).to_string()
            }
        }
    }

    fn answer_administrators(&self, ports: &Ports) {
        while let Some(admin) = &ports.admin
            && let Ok((stream, address)) = admin.accept()
        {
            // Plain connections are answered in any mode: they learn no more than a probe does.
            let opened = open(stream, ports.security.tls.as_ref(), true);
            if let Err(error) = opened.and_then(|stream| self.answer(stream)) {
                tracing::debug!(target: LOG_TARGET, %address, %error, "administration connection closed");
            }
        }
    }

    /// Gives each new Redis client a thread, until a core accepts them itself.
    fn answer_clients(&self, ports: &Ports, clients: &mut Vec<JoinHandle<()>>) {
        // A new node is about to serve, and has nothing to load.
        let is_new = self.phase == Phase::Seeking(None) || self.progress.is_first_start();
        if self.clock.now().since(self.began) < LOADING_AFTER || is_new {
            return;
        }
        clients.retain(|client| !client.is_finished());
        // Each client takes two descriptors, and the cores are about to open their segments.
        let share = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 16;
        for listener in &ports.resp {
            while (clients.len() as u64) < CLIENTS_MAX.min(share)
                && self.progress.nobody_serves()
                && let Ok((stream, _)) = listener.accept()
            {
                let (security, progress) = (ports.security.clone(), self.progress.clone());
                let answer = move || {
                    let accepts_plain = security.accepts_plain(Port::Resp);
                    loop {
                        match open(stream.try_clone()?, security.tls.as_ref(), accepts_plain) {
                            // A client may connect long before its first command.
                            Err(error)
                                if error.kind() == io::ErrorKind::WouldBlock
                                    && progress.nobody_serves() => {}
                            opened => return loading::answer(opened?, &progress),
                        }
                    }
                };
                clients.extend(threads::spawn("loading", move || drop(answer())));
            }
        }
    }

    fn answer(&self, mut stream: impl Stream) -> io::Result<()> {
        let request = request(&mut stream)?;
        let (method, path) = request.split_once(' ').unwrap_or_default();
        let (code, body) = match path.split([' ', '?']).next() {
            Some("/livez") => ("200 OK", "ok\n".to_owned()),
            _ => ("503 Service Unavailable", format!("{}\n", self.standing())),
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

/// Waits for the first byte, which says whether the connection uses TLS.
fn open(
    stream: TcpStream,
    tls: Option<&NodeTls>,
    accepts_plain: bool,
) -> io::Result<Box<dyn Stream>> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(REQUEST_TIME))?;
    stream.set_write_timeout(Some(REQUEST_TIME))?;
    let mut first = [0];
    stream.peek(&mut first)?;
    Ok(match tls {
        Some(tls) if first == [HANDSHAKE_BYTE] => tls.accept_client().over(stream),
        _ if accepts_plain => Box::new(stream),
        _ => return Err(io::ErrorKind::PermissionDenied.into()),
    })
}

/// Reads an HTTP request, or as much of it as arrives in time.
fn request(stream: &mut impl Read) -> io::Result<String> {
    let mut request = String::new();
    while !is_whole(&request) && request.len() < REQUEST_MAX {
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
fn is_whole(request: &str) -> bool {
    let Some((head, body)) = request.split_once("\r\n\r\n") else { return false };
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    let length = fields.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    body.len() >= length.and_then(|(_, value)| value.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn ask(listener: &TcpListener, request: &str) -> String {
        let mut stream = TcpStream::connect(listener.local_addr().expect("bound")).expect("taken");
        stream.write_all(request.as_bytes()).expect("taken");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("text");
        answer
    }

    #[test]
    fn a_node_that_recovers_is_alive_and_not_ready() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("possible");
        let admin = Some(listener.try_clone().expect("descriptors are left"));
        let ports = Ports { admin, resp: Vec::new(), security: Security::default() };
        let starting = Starting::begin(NodeId(1), 2, Clock::start(), ports).expect("a thread");
        starting.progress.expect(3_000_000);
        starting.progress.advance(1_000_000);
        starting.progress.core_loaded();
        let request =
            |path: &str| ask(&listener, &format!("GET {path} HTTP/1.1\r\nhost: n\r\n\r\n"));
        assert!(request("/livez").starts_with("HTTP/1.1 200 OK\r\n"));
        let ready = request("/readyz");
        assert!(ready.starts_with("HTTP/1.1 503 "), "{ready}");
        assert!(ready.contains("recovering: 1 of 2 cores, 1 of 3 MB"), "{ready}");
        let head = ask(&listener, "HEAD /livez HTTP/1.1\r\nhost: n\r\n\r\n");
        assert!(head.starts_with("HTTP/1.1 200 OK\r\n") && head.ends_with("\r\n\r\n"), "{head}");
        assert!(ask(&listener, "\r\n\r\n").starts_with("HTTP/1.1 503 "));
        let post = ask(&listener, "POST /placement HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}");
        assert!(post.contains("recovering: 1 of 2 cores"), "{post}");
    }

    #[test]
    fn redis_clients_hear_of_the_loading_until_a_core_serves() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("possible");
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).expect("taken");
        let ports = Ports { admin: None, resp: vec![listener], security: Security::default() };
        let starting = Starting::begin(NodeId(1), 1, Clock::start(), ports).expect("a thread");
        starting.progress.expect(1_000);
        starting.progress.advance(500);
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
        starting.progress.core_loaded();
        assert_eq!(client.read(&mut [0]).expect("closed in order"), 0);
    }
}

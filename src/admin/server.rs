//! Runs the administration port's connections, as tasks of one glommio executor per node.
//!
//! glommio needs `io_uring` and 512 KiB of lockable memory. Without them a [`EventFdExecutor`] runs the same tasks.

use std::cell::Cell;
use std::convert::Infallible;
use std::error::Error as _;
use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{FromRawFd, IntoRawFd};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_lite::{AsyncRead, AsyncWrite, future};
use glommio::channels::oneshot::oneshot;
use glommio::{LocalExecutorBuilder, Placement};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use sunstar_base::{ClusterId, Micros};
use sunstar_metrics::HostStats;
use sunstar_tls::NodeTls;

use super::auth::handle_request;
use super::cluster_header;
use super::context::HostStatsUpdater;
use super::csrf::HostNames;
use super::http::text;
use super::poller::EventFdExecutor;
use super::query::{Query, QuerySender};
use super::routes::RequestTarget;
use super::threads;
use super::timeout::{Deadline, POLL_INTERVAL, with_timeout};
use super::transport::Transport;

/// The bytes of lockable memory that the glommio executor requires.
pub const EXECUTOR_MEMLOCK: u64 = 512 << 10;
const CONNECTIONS_MAX: usize = 64;
/// How long a connection may take to begin its first request.
const FIRST_REQUEST_TIMEOUT: Micros = Micros::from_secs(5);
/// How long after the start of a request its connection is closed, unless another request has begun.
const REQUEST_TIMEOUT: Micros = Micros::from_secs(30);
/// The age at which a connection's next response is its last, so that other clients get a turn.
const CONNECTION_LIFETIME: Micros = Micros::from_secs(30);
/// The executor's time slice, effectively infinite. If a slice ends before the first task has run, the executor parks
/// for ever although tasks are runnable. No task here runs for long.
const TIME_SLICE: Duration = Duration::from_hours(24 * 365);

/// Serves connections until it is dropped.
pub struct Server {
    cluster: ClusterId,
    connections: flume::Sender<(TcpStream, ConnectionContext)>,
    /// Sends queries to core 0. Each open connection holds a clone, so the reference count tracks their number.
    query_sender: Arc<QuerySender>,
    update_host_stats: HostStatsUpdater,
    /// Whether the last connection exceeded the limit, so that the warning is logged only once.
    at_connection_limit: Cell<bool>,
}

struct ConnectionContext {
    cluster: ClusterId,
    address: SocketAddr,
    end_of_life: Deadline,
    tls: Option<NodeTls>,
    accepts_plaintext: bool,
    hosts: HostNames,
    query_sender: Arc<QuerySender>,
    update_host_stats: HostStatsUpdater,
}

impl Server {
    /// Starts the admin thread without waiting for its executor. Metrics scrapes use the given function to refresh the
    /// process's CPU and memory usage.
    ///
    /// # Errors
    /// If a thread or a descriptor cannot be created.
    pub fn start(
        cluster: ClusterId,
        query_sender: QuerySender,
        update_host_stats: fn(HostStats) -> HostStats,
        allows_io_uring: bool,
    ) -> io::Result<Self> {
        let (connections, arrivals) = flume::unbounded();
        let poller = EventFdExecutor::new()?;
        threads::spawn("admin", move || {
            if allows_io_uring {
                run_on_glommio(&arrivals);
            }
            poller.run(&arrivals, |stream, visit| Box::pin(serve_connection(stream, visit)));
        })?;
        let (query_sender, at_connection_limit) = (Arc::new(query_sender), Cell::new(false));
        Ok(Self { cluster, connections, query_sender, update_host_stats, at_connection_limit })
    }

    /// Takes over a connection, or closes it if there are too many. Unless `accepts_plaintext`, only probes are answered
    /// without TLS.
    pub fn serve(
        &self,
        stream: TcpStream,
        hosts: HostNames,
        tls: Option<NodeTls>,
        accepts_plaintext: bool,
    ) {
        if Arc::strong_count(&self.query_sender) > CONNECTIONS_MAX {
            if !self.at_connection_limit.replace(true) {
                tracing::warn!("too many connections to the administration port");
            }
            return;
        }
        self.at_connection_limit.set(false);
        let Ok(address) = stream.peer_addr() else { return };
        // With Nagle's algorithm, the end of an answer would wait for the client's delayed acknowledgement.
        _ = stream.set_nodelay(true);
        let visit = ConnectionContext {
            cluster: self.cluster,
            address,
            end_of_life: Deadline::after(CONNECTION_LIFETIME),
            tls,
            accepts_plaintext,
            hosts,
            query_sender: self.query_sender.clone(),
            update_host_stats: self.update_host_stats,
        };
        self.connections.send((stream, visit)).expect("its thread ends after this is dropped");
    }
}

/// Serves incoming connections until the channel closes. Returns at once if glommio cannot start.
fn run_on_glommio(arrivals: &flume::Receiver<(TcpStream, ConnectionContext)>) {
    let builder =
        LocalExecutorBuilder::new(Placement::Unbound).preempt_timer(TIME_SLICE).io_memory(0);
    match builder.make() {
        Ok(executor) => executor.run(async {
            while let Ok((stream, visit)) = arrivals.recv_async().await {
                glommio::spawn_local(serve_connection_on_glommio(stream, visit)).detach();
            }
        }),
        Err(error) => {
            tracing::info!(%error, "the administration port runs without glommio");
        }
    }
}

#[expect(unsafe_code, reason = "the runtime takes a socket that others accepted only by number")]
async fn serve_connection_on_glommio(stream: TcpStream, visit: ConnectionContext) {
    // SAFETY: the descriptor was just given up by its owner, and it is a connected socket.
    let stream = unsafe { glommio::net::TcpStream::from_raw_fd(stream.into_raw_fd()) };
    with_periodic_wake(serve_connection(stream, visit)).await;
}

/// Runs `work`, and polls it periodically once it has returned `Pending`.
///
/// A cancelled timer remains until the executor runs its task, and at 256 timers glommio stalls for two seconds per day
/// of uptime. So connections that close immediately must not create timers.
async fn with_periodic_wake(work: impl Future<Output = ()>) {
    future::or(work, wake_periodically()).await;
}

/// Wakes its task at intervals, and never completes.
async fn wake_periodically() {
    let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    // Sleep in a separate task, because glommio adds a timer each time a sleep is polled.
    let pulse = async move {
        loop {
            glommio::timer::sleep(POLL_INTERVAL).await;
            waker.wake_by_ref();
        }
    };
    // The task ends by itself, because glommio never frees one that is cancelled.
    let (_running, stopped) = oneshot::<()>();
    glommio::spawn_local(future::or(async { _ = stopped.await }, pulse)).detach();
    future::pending::<()>().await;
}

async fn serve_connection(stream: impl AsyncRead + AsyncWrite + Unpin, visit: ConnectionContext) {
    let ConnectionContext { cluster, address, tls, accepts_plaintext, hosts, query_sender, .. } =
        &visit;
    let update_host_stats = visit.update_host_stats;
    let opening = with_timeout(FIRST_REQUEST_TIMEOUT, Transport::open(stream, tls.as_ref()));
    let transport = match opening.await {
        Some(Ok(transport)) => transport,
        Some(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
            query_sender.send(Query::TlsHandshakeFailed);
            return tracing::warn!(%address, reason = %error, "administration connection closed");
        }
        _ => return,
    };
    let lacks_tls = transport.is_plain() && !accepts_plaintext;
    let has_request = &Cell::new(false);
    let (deadline, end_of_life) = (&Deadline::after(REQUEST_TIMEOUT), &visit.end_of_life);
    let service = service_fn(|request: Request<Incoming>| async move {
        has_request.set(true);
        deadline.restart(REQUEST_TIMEOUT);
        let is_probe =
            RequestTarget::new(request.method(), request.uri().path()).permission(&[]).is_none();
        let handle =
            |request| handle_request(request, *address, query_sender, hosts, update_host_stats);
        let mut response = match (lacks_tls, is_probe) {
            (false, _) => {
                let response = match cluster_header::check_cluster(request.headers(), *cluster) {
                    Some(rejection) => rejection,
                    None => handle(request).await,
                };
                cluster_header::with_cluster_header(response, *cluster)
            }
            // A kubelet has no client certificate, so plaintext probes get the status code without details.
            (true, true) => {
                let status = handle(request).await.status();
                text(status, if status.is_success() { "ok\n" } else { "not ready\n" })
            }
            (true, false) => text(
                StatusCode::BAD_REQUEST,
                "DENIED this port requires TLS: use https, or give `sunstar` --cacert\n",
            ),
        };
        if end_of_life.has_passed() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok::<_, Infallible>(response)
    });
    // Allow half-closed connections: shell scripts that use `nc` stop sending before they read the response.
    let served = http1::Builder::new().half_close(true).serve_connection(transport, service);
    match deadline.run(served).await {
        Some(Err(error)) if is_hang_up(&error, has_request.get()) => {
            tracing::debug!(%address, reason = %error, "administration connection closed");
        }
        Some(Err(error)) => {
            tracing::warn!(%address, reason = %error, "administration connection closed");
        }
        _ => {}
    }
}

/// Whether the client disconnected, as health checks do with a reset or before reading the response.
fn is_hang_up(error: &hyper::Error, has_request: bool) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, NotConnected};
    let cause = error.source().and_then(|source| source.downcast_ref::<io::Error>());
    has_request && error.is_incomplete_message()
        || cause.is_some_and(|it| matches!(it.kind(), BrokenPipe | ConnectionReset | NotConnected))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Shutdown, TcpListener};

    use super::*;

    #[test]
    fn a_connection_that_ends_at_once_sets_no_timer() {
        // Creating a glommio timer outside an executor panics, so this passes only if none is created.
        future::block_on(with_periodic_wake(async {}));
    }

    #[test]
    fn connections_that_have_waited_leave_no_memory_behind() {
        let made = LocalExecutorBuilder::default().preempt_timer(TIME_SLICE).io_memory(0).make();
        let Some(executor) = sunstar_testbed::machine::or_stand_aside(made) else { return };
        let kept = allocation_counter::measure(|| {
            (0..1_000).for_each(|_| executor.run(with_periodic_wake(future::yield_now())));
        });
        assert!(kept.count_current < 100, "{kept:?}");
    }

    #[test]
    fn answers_are_sent_without_delay() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server =
            Server::start(ClusterId(7), QuerySender::new(drop), |host| host, false).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let stream = listener.accept().unwrap().0;
        server.serve(stream.try_clone().unwrap(), HostNames::new([].into_iter()), None, true);
        assert!(stream.nodelay().unwrap());
    }

    #[test]
    fn an_old_connection_ends_with_an_answer_that_says_so() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut server =
            Server::start(ClusterId(7), QuerySender::new(drop), |host| host, false).unwrap();
        let (detour, accepted) = flume::unbounded();
        let executor = std::mem::replace(&mut server.connections, detour);
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(b"GET /livez HTTP/1.1\r\n\r\n").unwrap();
        server.serve(listener.accept().unwrap().0, HostNames::new([].into_iter()), None, true);
        let (stream, visit) = accepted.recv().unwrap();
        visit.end_of_life.restart(Micros(0));
        executor.send((stream, visit)).unwrap();
        let answer = io::read_to_string(client).unwrap();
        assert!(answer.contains("200 OK") && answer.contains("connection: close"), "{answer}");
    }

    #[test]
    fn without_glommio_a_half_closed_connection_is_served_beside_a_silent_one() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (sender, queries) = flume::unbounded();
        let inbox = QuerySender::new(move |query| _ = sender.send(query));
        let server = Server::start(ClusterId(7), inbox, |host| host, false).unwrap();
        let [_silent, mut client] = [(); 2].map(|()| {
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            server.serve(listener.accept().unwrap().0, HostNames::new([].into_iter()), None, true);
            client
        });
        let requests = b"GET /livez HTTP/1.1\r\n\r\nGET /map HTTP/1.1\r\nconnection: close\r\n\r\n";
        client.write_all(requests).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        drop(queries.recv_timeout(Duration::from_mins(1)).unwrap());
        let mut answers = String::new();
        client.read_to_string(&mut answers).unwrap();
        assert!(answers.starts_with("HTTP/1.1 200"), "{answers}");
        assert!(answers.ends_with("a core does not answer"), "{answers}");
    }
}

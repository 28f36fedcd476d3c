//! The child process: carries out a node's requests to stores, one at a time.

use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::process::{self, ExitCode};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, fs, io, panic, thread};

use rustix::process::{Signal, set_parent_process_death_signal};
use serde_json::Value;
use sunstar_cli::failure::Failure;
use sunstar_placement::RunName;

use super::messages::{COMMAND, Operation, Reply, TIMEOUT, receive, send};
use crate::outage::Retries;
use crate::progress::{date, wall};
use crate::reading::{self, Soundness};
use crate::store::Store;
use crate::uploads::{Order, Sink, Uploads};

/// The time between two signs of life during a request.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// Works for the node that has started this process for its backups. Returns `None` in any other process.
pub fn maybe_run_worker() -> Option<ExitCode> {
    let mut arguments = env::args_os().skip(1);
    arguments.next().filter(|it| it == COMMAND)?;
    let node = arguments.next()?.to_str()?.parse().ok()?;
    Some(serve(node).map_or_else(|error| Failure::failed(error).report(), |()| ExitCode::SUCCESS))
}

fn serve(node: u32) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if std::os::unix::process::parent_id() != node {
        return Err(io::Error::other("the node that has started this process is gone"));
    }
    // If memory runs out, the kernel is to choose this process before the node.
    _ = fs::write("/proc/self/oom_score_adj", "1000");
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    report_panics(socket.try_clone()?);
    let mut written = None;
    while let Ok(request) = receive(&socket) {
        let (operation, location): (Operation, String) = serde_json::from_slice(&request)?;
        let part = receive(&socket)?;
        let result = with_heartbeat(&socket, || perform(operation, &location, part, &mut written));
        reply(&socket, &Reply::Done(result.map_err(|failure| failure.text)))?;
    }
    Ok(())
}

/// Has a panic end the process without a core dump, which would hold keys and the store's credentials.
fn report_panics(socket: UnixStream) {
    panic::set_hook(Box::new(move |panic| {
        let cause = panic.payload_as_str().unwrap_or("it panicked").replace('\n', " ");
        _ = reply(&socket, &Reply::Panicked(cause));
        process::exit(1);
    }));
}

fn with_heartbeat<T>(socket: &UnixStream, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let (_working, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(HEARTBEAT) == Err(RecvTimeoutError::Timeout) {
                // The socket is also closed if the node replaces its program, which sends no signal.
                if reply(socket, &Reply::Working).is_err() {
                    process::exit(1);
                }
            }
        });
        work()
    })
}

fn reply(socket: &UnixStream, reply: &Reply) -> io::Result<()> {
    send(socket, &serde_json::to_vec(reply)?)
}

/// `written`: the backup whose first part was written last, which gets the further parts.
fn perform(
    operation: Operation,
    location: &str,
    part: Vec<u8>,
    written: &mut Option<Uploads>,
) -> Result<Value, Failure> {
    let retries = &Retries::within(TIMEOUT);
    Ok(match operation {
        Operation::Name => {
            let runs = Store::look_at(location, retries)?.runs;
            RunName::after(&runs, &date(wall()), fastrand::u32(..)).below(location).into()
        }
        Operation::Write { number, packs } => {
            if number == 0 {
                // Nobody continues a scheduled backup, so an interruption may leave gaps.
                *written = Some(Uploads::new(Store::create(location, retries)?, Order::Any));
            }
            let uploads = written.as_mut().expect("a backup begins with part 0");
            uploads.write(number, part, packs).map_err(Failure::failed)?.into()
        }
        Operation::Sync => {
            let uploads = written.as_mut().expect("a backup begins with part 0");
            uploads.sync().map_err(Failure::failed)?.into()
        }
        Operation::Verify(meant) => match reading::check(&Store::open(location, retries)?)? {
            Soundness::Sound { cluster, .. } if meant.accepts(cluster) => Value::Null,
            Soundness::Sound { .. } => format!("{location} is another cluster's backup").into(),
            Soundness::Unsound(why) => format!("{location} cannot be read back: {why}").into(),
        },
        Operation::Size => Store::look_at(location, retries)?.bytes.into(),
        Operation::Delete => Store::delete(location, retries).map(|()| Value::Null)?,
    })
}

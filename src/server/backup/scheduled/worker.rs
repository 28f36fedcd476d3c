//! The backup worker process, which executes a node's store requests one at a time.

use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{self, ExitCode};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, fs, io, panic, thread};

use rustix::process::{Signal, set_parent_process_death_signal};
use serde_json::Value;
use sunstar_backup::{BackupKey, KeyError, Keyring};
use sunstar_cli::failure::Failure;
use sunstar_placement::BackupName;

use super::messages::{
    STALL_TIMEOUT, StoreOperation, WORKER_SUBCOMMAND, WorkerReply, receive_frame, send_frame,
};
use crate::key_file::read_node_key_file;
use crate::progress::{format_time, wall_time};
use crate::reading::{self, BackupValidity};
use crate::redaction::redact;
use crate::store::Store;
use crate::store_retry::RetryPolicy;
use crate::uploads::{BackupFileSink, UploadOrdering, Uploads};

/// The interval between heartbeats while a request is running.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the backup worker if a node spawned this process as one. Otherwise returns `None`.
pub fn maybe_run_worker() -> Option<ExitCode> {
    let mut arguments = env::args_os().skip(1);
    arguments.next().filter(|it| it == WORKER_SUBCOMMAND)?;
    let node = arguments.next()?.to_str()?.parse().ok()?;
    Some(serve(node).map_or_else(|error| Failure::general(error).report(), |()| ExitCode::SUCCESS))
}

fn serve(node: u32) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if std::os::unix::process::parent_id() != node {
        return Err(io::Error::other("the node that has started this process is gone"));
    }
    // Make the OOM killer choose this process before the node. If it would kill both, keep the node's score: a higher one
    // would make the node the first victim whenever the host runs out of memory.
    if !is_killed_with_its_cgroup(|path| fs::read_to_string(path).ok()) {
        _ = fs::write("/proc/self/oom_score_adj", "1000");
    }
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    exit_on_panic(socket.try_clone()?);
    let mut written = None;
    while let Ok(request) = receive_frame(&socket) {
        let (operation, location): (StoreOperation, String) = serde_json::from_slice(&request)?;
        let part = receive_frame(&socket)?;
        let result =
            with_heartbeat(&socket, || execute_operation(operation, &location, part, &mut written));
        send_reply(&socket, &WorkerReply::Done(result.map_err(|failure| failure.text)))?;
    }
    Ok(())
}

/// Returns whether `memory.oom.group` is set on this process's cgroup or above it, as Kubernetes and systemd's
/// `OOMPolicy=kill` do. `read` returns a file's text.
fn is_killed_with_its_cgroup(read: impl Fn(&Path) -> Option<String>) -> bool {
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let Some(own) = cgroups.lines().find_map(|line| line.strip_prefix("0::/")) else {
        return false;
    };
    Path::new(own).ancestors().any(|cgroup| {
        let flag = Path::new("/sys/fs/cgroup").join(cgroup).join("memory.oom.group");
        read(&flag).is_some_and(|it| it.trim() == "1")
    })
}

/// Makes a panic exit without a core dump, which would contain keys and the store's credentials.
fn exit_on_panic(socket: UnixStream) {
    panic::set_hook(Box::new(move |panic| {
        let cause = redact(&panic.payload_as_str().unwrap_or("it panicked"));
        _ = send_reply(&socket, &WorkerReply::Panicked(cause));
        process::exit(1);
    }));
}

fn with_heartbeat<T>(socket: &UnixStream, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let (_working, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // Exit if the socket is closed. A parent that restarts by `exec` does not die, so no signal kills this
                // worker.
                if send_reply(socket, &WorkerReply::Working).is_err() {
                    process::exit(1);
                }
            }
        });
        work()
    })
}

fn send_reply(socket: &UnixStream, reply: &WorkerReply) -> io::Result<()> {
    send_frame(socket, &serde_json::to_vec(reply)?)
}

/// Executes one operation. `written` holds the uploads of the most recently started backup.
fn execute_operation(
    operation: StoreOperation,
    location: &str,
    part: Vec<u8>,
    written: &mut Option<Uploads>,
) -> Result<Value, Failure> {
    let retries = &RetryPolicy::with_timeout(STALL_TIMEOUT);
    Ok(match operation {
        StoreOperation::Name => {
            let runs = Store::list_location(location, retries)?.backups;
            let name = BackupName::next_after(&runs, &format_time(wall_time()), fastrand::u32(..));
            name.path_in(location).into()
        }
        StoreOperation::Create { key_file, earlier } => {
            let keys = key_file.as_deref().map(read_node_key_file).transpose()?;
            if let Some((keys, earlier)) = keys.as_deref().zip(earlier) {
                check_has_key_of(&Store::open(&earlier, retries)?, keys)?;
            }
            let keyring = Keyring::new(keys.unwrap_or_default(), false);
            let store = Store::create(location, retries)?.with_keyring(keyring);
            // Upload the files concurrently. An interruption may leave gaps, but a scheduled backup is never resumed.
            *written = Some(Uploads::new(store, UploadOrdering::Concurrent));
            Value::Null
        }
        StoreOperation::Write { number, packs } => {
            let uploads = written.as_mut().expect("a backup begins with `Create`");
            uploads.write(number, part, packs).map_err(Failure::general)?.into()
        }
        StoreOperation::Sync => {
            let uploads = written.as_mut().expect("a backup begins with `Create`");
            uploads.sync().map_err(Failure::general)?.into()
        }
        StoreOperation::Verify { cluster: meant, key_file, allows_plain } => {
            let keys = match key_file.as_deref().map(read_node_key_file) {
                // A lost key file must not stop plain backups. An encrypted one still fails, for lack of its key.
                Some(Err(_)) if allows_plain => Vec::new(),
                keys => keys.transpose()?.unwrap_or_default(),
            };
            let store = Store::open(location, retries)?;
            match reading::verify_backup(&store.with_keyring(Keyring::new(keys, allows_plain)))? {
                BackupValidity::Valid { cluster, .. } if meant.accepts(cluster) => Value::Null,
                BackupValidity::Valid { .. } => {
                    format!("{location} is another cluster's backup").into()
                }
                BackupValidity::Invalid(reason) => {
                    format!("{location} cannot be read back: {reason}").into()
                }
            }
        }
        StoreOperation::Size => Store::list_location(location, retries)?.total_bytes.into(),
        StoreOperation::Delete => Store::delete(location, retries).map(|()| Value::Null)?,
    })
}

/// Fails if `keys` cannot decrypt the schedule's newest backup. Otherwise a node with the wrong key file would replace
/// the backups, one by one, with some that the operator cannot decrypt.
fn check_has_key_of(newest: &Store, keys: &[BackupKey]) -> Result<(), Failure> {
    match reading::identify_backup(newest)? {
        (_, Some(id)) if keys.iter().all(|key| key.id() != id) => Err(Failure::general(format!(
            "{newest} {}; add it to this node's file or, if it is lost, run `sunstar ctl backups unschedule` and set the \
             schedule anew with --encrypt",
            KeyError::Wrong(id)
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cgroup_that_is_killed_as_a_whole_is_found_at_any_level() {
        for (own, flagged, expected) in [
            ("0::/\n", "memory.oom.group", true),
            ("0::/a.slice/b.service\n", "a.slice/b.service/memory.oom.group", true),
            ("0::/a.slice/b.service\n", "a.slice/memory.oom.group", true),
            ("0::/a.slice/b.service\n", "a.slice/c.service/memory.oom.group", false),
            ("4:memory:/\n", "memory.oom.group", false),
        ] {
            let read = |path: &Path| match path.strip_prefix("/sys/fs/cgroup") {
                Ok(file) => Some(format!("{}\n", u8::from(file == flagged))),
                Err(_) => Some(own.to_owned()),
            };
            assert_eq!(is_killed_with_its_cgroup(read), expected, "{own} {flagged}");
        }
    }
}

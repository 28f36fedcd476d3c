//! Records every benchmark command in a history file, for `sunstar inspect history`.

use std::fs::{File, Permissions};
use std::io::BufWriter;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use sunstar_base::{Micros, Time};
use sunstar_client::Command;
use sunstar_client::blocking::Clock;
use sunstar_history::{Begun, Writer};

use super::client::CommandResult;
use super::options::LoadError;

/// Records every command and its result in the history file.
pub(super) struct Recorder {
    path: PathBuf,
    writer: Writer<BufWriter<File>>,
    /// The history record of each in-flight command, indexed by the ID (ticket) with which it was submitted.
    in_flight_records: Vec<Option<Begun>>,
    /// The lower and upper bound of the system's monotonic time at which the benchmark's clock was zero.
    clock_origin_bounds: (Micros, Micros),
    /// The first write error. Nothing more is written after it, and the benchmark fails at the end.
    write_error: Option<std::io::Error>,
}

impl Recorder {
    /// Creates a history file for up to `capacity` concurrent commands.
    pub(super) fn create(path: &Path, capacity: usize, clock: &Clock) -> Result<Self, LoadError> {
        let create = || {
            let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
            let file =
                File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
            // A file that was there before keeps its mode, and some file systems have none.
            if file.metadata()?.is_file() {
                _ = file.set_permissions(Permissions::from_mode(0o600));
            }
            Writer::new(BufWriter::with_capacity(1 << 20, file), boot.trim())
        };
        let failed = |cause| LoadError::HistoryWrite { path: path.to_owned(), cause };
        let writer = create().map_err(failed)?;
        let (before, now, after) = (monotonic_now(), clock.now(), monotonic_now());
        let clock_origin_bounds = (Micros(before.0 - now.0), Micros(after.0 + 1 - now.0));
        let in_flight_records = std::iter::repeat_with(|| None).take(capacity).collect();
        Ok(Self {
            path: path.to_owned(),
            writer,
            in_flight_records,
            clock_origin_bounds,
            write_error: None,
        })
    }

    /// Records a command's start. `now` must not be later than its submission.
    pub(super) fn record_start(
        &mut self,
        ticket: u64,
        client: u64,
        command: &Command<'_>,
        now: Time,
    ) {
        self.in_flight_records[ticket_index(ticket)] =
            Some(command.begun(client, now + self.clock_origin_bounds.0));
    }

    /// Records a command's result. `now` must not be earlier than its completion.
    pub(super) fn record_result(&mut self, ended: &CommandResult<'_>, now: Time) {
        let begun =
            self.in_flight_records[ticket_index(ended.ticket())].take().expect("it had begun");
        let record = ended.history_record(begun, now + self.clock_origin_bounds.1);
        if self.write_error.is_none() {
            self.write_error = self.writer.write(&record).err();
        }
    }

    /// Records the commands still in flight as unanswered, and flushes the file.
    pub(super) fn finish(mut self, now: Time) -> Result<(), LoadError> {
        let now = now + self.clock_origin_bounds.1;
        let mut finish = || {
            if let Some(failure) = self.write_error.take() {
                return Err(failure);
            }
            for begun in self.in_flight_records.drain(..).flatten() {
                self.writer.write(&begun.unanswered(now))?;
            }
            self.writer.flush()
        };
        finish().map_err(|cause| LoadError::HistoryWrite { path: self.path.clone(), cause })
    }
}

fn ticket_index(ticket: u64) -> usize {
    usize::try_from(ticket).expect("a place among the outstanding")
}

/// Reads the monotonic clock, which all processes on this machine share.
fn monotonic_now() -> Micros {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    std::time::Duration::try_from(time).expect("time since the start of the machine").into()
}

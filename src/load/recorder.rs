//! Records every command of a load in a history file, for `sunstar inspect history`.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use sunstar_base::{Micros, Time};
use sunstar_client::blocking::Clock;
use sunstar_history::{Begun, Record, Writer};

use super::client::{CommandResult, plain_command};
use super::generator::Request;

pub(super) type HistoryFile = Writer<BufWriter<File>>;

pub(super) fn create_history(path: &Path) -> io::Result<HistoryFile> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    // A file that was there before keeps its mode, and some file systems have none.
    if file.metadata()?.is_file() {
        _ = file.set_permissions(Permissions::from_mode(0o600));
    }
    Writer::new(BufWriter::with_capacity(1 << 20, file), boot.trim())
}

/// Makes the records of one thread's commands.
pub(super) struct Recorder {
    /// The commands in flight, by their tickets.
    begun: Vec<Option<Begun>>,
    /// The lower and upper bound of the system's monotonic time at which the load's clock was zero.
    clock_origin_bounds: (Micros, Micros),
    pub(super) records: Vec<Record>,
}

impl Recorder {
    pub(super) fn new(in_flight_max: usize, clock: Clock) -> Self {
        let (before, now, after) = (monotonic_now(), clock.now(), monotonic_now());
        Self {
            begun: std::iter::repeat_with(|| None).take(in_flight_max).collect(),
            clock_origin_bounds: (Micros(before.0 - now.0), Micros(after.0 + 1 - now.0)),
            records: Vec::new(),
        }
    }

    /// Records a command's start. `now` must not be later than its submission.
    pub(super) fn record_start(
        &mut self,
        ticket: usize,
        client: usize,
        request: Request<'_>,
        now: Time,
    ) {
        let started_at = now + self.clock_origin_bounds.0;
        self.begun[ticket] = plain_command(request).map(|it| it.begun(client as u64, started_at));
    }

    /// Records a command's result. `now` must not be earlier than its completion.
    pub(super) fn record_result(&mut self, ticket: usize, ended: &CommandResult<'_>, now: Time) {
        let ended_at = now + self.clock_origin_bounds.1;
        self.records.extend(self.begun[ticket].take().map(|it| ended.history_record(it, ended_at)));
    }

    /// Returns the last records, in which the commands in flight are unanswered.
    pub(super) fn finish(mut self, now: Time) -> Vec<Record> {
        let now = now + self.clock_origin_bounds.1;
        self.records.extend(self.begun.into_iter().flatten().map(|it| it.unanswered(now)));
        self.records
    }
}

/// Reads the monotonic clock, which all processes on this machine share.
fn monotonic_now() -> Micros {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    std::time::Duration::try_from(time).expect("time since the start of the machine").into()
}

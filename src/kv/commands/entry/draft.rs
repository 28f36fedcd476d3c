//! Runs a call without any keys, to find its requests before a log is asked.
//!
//! A draft is only advice. Its requests are tried out like any others, and the home runs the call itself and compares.
//! So it need not be the same on two nodes, and may use replies to earlier calls.

use std::rc::Rc;

use sunstar_base::call::arguments_of;
use sunstar_base::{ClusterVersion, GroupId, Slot, SlotSet, sources};
use sunstar_meter as meter;
use sunstar_meter::{Progress, Task};
use sunstar_store::slots::Moment;

use crate::api::allowance::{Allowance, Room};
use crate::api::command::Place;
use crate::api::limits::Limits;
use crate::calls::failure::Failure;
use crate::calls::hints::Hints;
use crate::calls::keyspace::{Keyspace, Origin};
use crate::calls::remote::Remote;
use crate::commands::cross::home::run_call;
use crate::commands::dispatch::run_command;
use crate::state::State;

/// A draft stops its core for some milliseconds, or for as long as a script needs to fill the interpreter's memory.
const LIMITS: Limits = Limits { work_max: 1_000_000, journal_max: 1 << 20, ..Limits::STANDARD };
const ALLOWANCE: Allowance = Allowance { bytes_max: 1 << 20, is_final: true };

/// A call must run in some slot. The few keys of this one seem to be absent, which the home puts right.
const SLOT: Slot = Slot::new(0x3fff).expect("below the count");

/// The slots whose receipts do not fit a call, in the order of their first use, each with its requests.
pub type Draft = Vec<(Slot, Vec<u8>)>;

/// Drafts the calls of one core.
#[derive(Debug, Default)]
pub struct Drafter {
    hints: Hints,
}

impl Drafter {
    /// What `call` would ask of each slot. It brings its sources, and `receipts` has each as an argument.
    /// `wants_all`: also of those whose receipts fit. `None` if only its home can tell.
    pub fn draft(&mut self, call: Vec<u8>, receipts: &[u8], wants_all: bool) -> Option<Draft> {
        let mut remote = Box::new(Remote::new(receipts)?);
        remote.hints = std::mem::take(&mut self.hints);
        remote.hints.begin_run();
        meter::begin_slice(2 * LIMITS.work_max);
        // A script may need more stack than its caller has left.
        let (mut remote, is_whole) = match Task::start(move || run(&call, remote)) {
            Progress::Done(result) => result,
            Progress::Suspended(task) => (task.cancel().0, false),
        };
        // The gateway's other work must not inherit the small limit.
        meter::begin_call(u64::MAX);
        self.hints = std::mem::take(&mut remote.hints);
        (is_whole && !remote.needs_runs && !remote.needs_home)
            .then(|| remote.needs_by_first_use(wants_all))
    }
}

/// Also returns whether the call has got as far as it would at home.
fn run(call: &[u8], remote: Box<Remote>) -> (Box<Remote>, bool) {
    let (list, call) = sources::split(call).unwrap_or((&[], call));
    let Some(args) = arguments_of(call) else { return (remote, false) };
    let mut state = State::new(&SlotSet::from_iter([SLOT]));
    state.tables.set_moment(Moment { rules: ClusterVersion::NEWEST, ..Moment::default() });
    state.tables.begin_journal();
    let origin = Origin { group: GroupId(0), place: Place::default() };
    let room = Room::new(ALLOWANCE, &LIMITS, (0, 0));
    let mut space = Keyspace::write(&mut state, run_command, SLOT, (origin, &LIMITS, room));
    space.sources = sources::read(list).map(|(name, text)| (*name, Rc::from(text))).collect();
    space.remote = Some(remote);
    space.begin_work();
    let mut reply = space.outer_reply(Vec::new());
    let is_limit = run_call(&mut space, &args, &mut reply).as_ref().is_err_and(Failure::is_limit);
    let remote = space.remote.take().expect("it was put there");
    let is_whole = !is_limit || remote.check_guesses().is_err();
    (remote, is_whole)
}

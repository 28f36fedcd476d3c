//! A rehearsal as its gateway sees it, and the loop of its runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use sunstar_base::call::arguments_of;
use sunstar_base::limits::LONG_KEY_MAX;
use sunstar_base::signal::transaction_discarded;
use sunstar_base::{Micros, Rules, Slot, sources};
use sunstar_meter as meter;
use sunstar_meter::{Progress, Task};
use sunstar_txn::envelope::Envelope;
use sunstar_txn::rehearsal::{Bodies, Cue, Plan};

use super::dispatch::{RunState, dispatch};
use super::fills::Fills;
use super::groups::{Groups, Queries};
use super::link::{Link, Situation};
use super::listing::Listing;
use super::run::{Run, empty_state, space_on};
use super::setting::Setting;
use crate::api::limits::Limits;
use crate::calls::failure::{Failure, MALFORMED, fixed_limit};
use crate::calls::named_keys::visit_keys;
use crate::calls::{whole, work};
use crate::commands::cross::primary::run_call;
use crate::planted::{PlantedBug, is_planted};

/// How often a call that only reads runs before it locks its keys.
const UNLOCKED_RUNS: u32 = 2;

/// Each run keeps the locks of those before it. After this many runs the rehearsal locks all slots, and then has to succeed.
const RUNS_MAX: u32 = 16;

/// The most that one round adds to a script's time. A longer round has waited for a lock or a group, which is not the script's fault.
const ROUND_TIME_MAX: Micros = Micros::from_millis(50);

const UNSTEADY: Failure =
    fixed_limit("TRYAGAIN its keys have changed each time that it ran. Nothing was executed");

/// A call across groups that its gateway runs itself.
pub struct Rehearsal {
    /// The suspended rehearsal. `None` before it is first resumed, and after it has ended.
    task: Option<Task<()>>,
    start: Option<(Vec<u8>, Setting)>,
    link: Link,
    is_abandoned: bool,
}

/// What each run begins with.
struct Script<'a> {
    args: Vec<&'a [u8]>,
    sources: BTreeMap<sources::Name, Rc<[u8]>>,
    /// The keys that the call names, and those that the last run has used.
    keys: Vec<Vec<u8>>,
}

impl Rehearsal {
    /// A rehearsal that has not started. `call` may begin with `SOURCES`.
    pub fn new(call: Vec<u8>, setting: Setting) -> Self {
        let start = Some((call, setting));
        Self { task: None, start, link: Link::default(), is_abandoned: false }
    }

    /// Resumes the rehearsal with the receipts for its last cue, until it needs more or has used its slice of time.
    pub fn resume(&mut self, receipts: Bodies, situation: Situation) -> Cue {
        let mut mailbox = self.link.0.borrow_mut();
        let round = situation.now.since(mailbox.situation.now).min(ROUND_TIME_MAX);
        mailbox.script_time = mailbox.script_time.map(|time| Micros(time.0 + round.0));
        (mailbox.receipts, mailbox.situation) = (receipts, situation);
        mailbox.memory_max = mailbox.memory.saturating_add(situation.room);
        drop(mailbox);
        meter::begin_slice(Limits::STANDARD.slice_work);
        let (link, start) = (self.link.clone(), self.start.take());
        let progress = match (self.task.take(), start) {
            (Some(task), _) => task.resume(),
            (_, Some((call, setting))) => Task::start(move || rehearse(&call, &setting, &link)),
            _ => Progress::Done(()),
        };
        // The gateway's other work must not inherit the limit.
        meter::begin_call(u64::MAX);
        let Progress::Suspended(task) = progress else { return Cue::Done };
        self.task = Some(task);
        self.link.0.borrow_mut().cue.take().unwrap_or(Cue::Pause)
    }

    /// For how long the script has run in which the rehearsal is suspended; `None` if it is suspended outside scripts.
    pub fn script_time(&self) -> Option<Micros> {
        self.link.0.borrow().script_time
    }

    /// Whether the rehearsal runs the calls of several clients.
    pub fn is_shared(&self) -> bool {
        self.link.0.borrow().is_shared
    }

    /// Makes this error the reply. The caller must not resume the rehearsal again, and so nothing of it is committed.
    pub fn abandon(&mut self, error: &str) {
        let mut mailbox = self.link.0.borrow_mut();
        let error =
            if mailbox.is_transaction { transaction_discarded(error) } else { error.to_owned() };
        (mailbox.reply, mailbox.notes) = (Some(Err(error)), Vec::new());
        self.is_abandoned = true;
    }

    /// Whether [`Self::abandon`] has made the reply.
    pub const fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// Whether the last run has met a limit.
    pub fn has_failed(&self) -> bool {
        matches!(self.link.0.borrow().reply, Some(Err(_)))
    }

    /// About how many bytes of memory the rehearsal takes.
    pub fn memory(&self) -> usize {
        self.link.0.borrow().memory
    }

    /// Ends the rehearsal for good. Returns, once, the bodies of the `ASK`s that release its scratch copies.
    pub fn release(&mut self, has_committed: bool) -> Bodies {
        let mut leases = self.link.leases();
        if has_committed {
            leases.end_planned();
        }
        leases.release()
    }

    /// The reply of the last run, once that is done or committed. An error has had no effect. What the scripts have done is
    /// added to `notes`.
    pub fn into_reply(self, notes: &mut Vec<u8>) -> Option<Result<Vec<u8>, String>> {
        let mut mailbox = self.link.0.borrow_mut();
        notes.append(&mut mailbox.notes);
        mailbox.reply.take()
    }
}

impl Drop for Rehearsal {
    fn drop(&mut self) {
        self.link.0.borrow_mut().is_cancelled = true;
        self.task = None;
        meter::begin_call(u64::MAX);
    }
}

impl fmt::Debug for Rehearsal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rehearsal").field("memory", &self.memory()).finish_non_exhaustive()
    }
}

/// Runs a call until a run stands, or nobody waits for it any more.
fn rehearse(call: &[u8], setting: &Setting, link: &Link) {
    let (list, call) = sources::split(call).unwrap_or((&[], call));
    let sources = sources::read(list).map(|(name, text)| (*name, Rc::from(text))).collect();
    let mut script =
        Script { args: arguments_of(call).unwrap_or_default(), sources, keys: Vec::new() };
    link.0.borrow_mut().is_shared = matches!(Envelope::read(&script.args), Some(Envelope::Each(_)));
    visit_keys(&script.args, &mut |key| {
        script.keys.extend((key.len() <= LONG_KEY_MAX).then(|| key.to_vec()));
    });
    for number in 0..=RUNS_MAX {
        if number == RUNS_MAX && setting.ranges.is_none() {
            _ = link.wait(Cue::Ranges);
        }
        if link.0.borrow().is_cancelled || release_copies(link).is_err() {
            return;
        }
        let run = Run::new(Groups::new(link.clone(), setting.clone(), number));
        let (state, reply) = script.run(run);
        if setting.ranges.is_none() {
            script.keys.extend(state.run.used_keys().cloned());
        }
        if conclude(state, reply, number) {
            return;
        }
    }
    link.0.borrow_mut().reply = Some(Err(UNSTEADY.text().to_owned()));
}

/// Releases the scratch copies that the last run has left. A round has only one body for each slot.
fn release_copies(link: &Link) -> Result<(), Failure> {
    link.leases().end_planned();
    let mut left = link.leases().release();
    while !left.is_empty() {
        let mut slots = BTreeSet::new();
        link.wait(Cue::Ask(left.extract_if(.., |(slot, _)| slots.insert(*slot)).collect()))?;
    }
    Ok(())
}

/// Has a run's keys validated, and its writes committed. Returns whether the rehearsal is over.
fn conclude(
    RunState { mut run, mut closing, .. }: RunState,
    reply: Result<Vec<u8>, Failure>,
    number: u32,
) -> bool {
    let (link, is_stale) = (run.groups.link.clone(), run.groups.is_stale);
    if reply.is_err() && !is_stale {
        // A limit counts like a reply: only if the values that have led to it were true.
        run.groups.forget_writes();
        closing.clear();
    }
    if is_stale {
        run.use_large_keys();
    } else if reply.is_ok() {
        run.fill_cache();
    }
    link.0.borrow_mut().reply =
        (!is_stale).then(|| reply.map_err(|failure| failure.text().to_owned()));
    meter::begin_call(u64::MAX);
    let only_reads = run.groups.writers.is_empty() && closing.is_empty();
    if only_reads && number < UNLOCKED_RUNS && !link.situation().has_locks {
        return !is_stale
            && (is_planted(PlantedBug::RehearsalNotValidated)
                || run.is_unchanged().unwrap_or(false));
    }
    let (signs, date, writers) = (run.signs(), run.groups.date(), run.groups.writers.clone());
    let parts = run.into_groups().into_parts(signs);
    link.wait(Cue::Commit(Plan { parts, writers, closing, date, is_stale })).is_err()
}

impl Script<'_> {
    /// Runs the call once. The result is an error only if the call meets a limit.
    fn run(&self, mut run: Run) -> (RunState, Result<Vec<u8>, Failure>) {
        meter::begin_call(u64::MAX);
        let begun = self.fetch(&mut run);
        let (mut copies, room) = (empty_state(Rules::NEWEST, run.groups.date()), run.room());
        copies.distant.0 = room as u64;
        let limits = run.groups.limits;
        let mut space = space_on(&mut copies, dispatch, room);
        (space.limits, space.sources) = (&limits, self.sources.clone());
        space.origin.place.index.0 = run.groups.setting.nonce;
        let (listing, fills, closing) = (Listing::default(), Fills::default(), Vec::new());
        space.rehearsal = Some(Box::new(RunState { run, listing, fills, closing }));
        space.begin_work();
        let mut reply = space.outer_reply(Vec::new());
        let args = space.maybe_note_reads(&self.args);
        let outcome = begun.and_then(|()| run_call(&mut space, args, &mut reply));
        let outcome = reply
            .catch(0, outcome)
            .and_then(|()| work::check(0))
            .and_then(|()| whole::check_reply(&space, &reply));
        space.append_read_keys(&mut reply);
        let state = space.rehearsal.take().and_then(|it| it.downcast().ok());
        let state: RunState = *state.expect("it was put there");
        let mut notes = Vec::new();
        space.state_mut().script_notes.get_mut().drain(Some(&mut notes));
        state.run.groups.link.0.borrow_mut().notes = notes;
        (state, outcome.map(|()| reply.into_bytes()))
    }

    /// Does the first round, which fetches the keys that are known and gives the run its date.
    fn fetch(&self, run: &mut Run) -> Result<(), Failure> {
        let setting = &run.groups.setting;
        let slots: Vec<Slot> = match &setting.ranges {
            Some(ranges) => ranges.firsts().collect(),
            None => self.keys.is_empty().then_some(setting.home).into_iter().collect(),
        };
        let keys: Vec<_> = self.keys.iter().map(Vec::as_slice).collect();
        run.fetch(&keys, slots.into_iter().map(|slot| (slot, Vec::new())).collect::<Queries>())?;
        run.groups.choose_date();
        if self.args.is_empty() { Err(MALFORMED) } else { Ok(()) }
    }
}

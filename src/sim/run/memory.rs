//! Runs with little memory: trials fill it during the storm, and the run itself once more when all has settled.
//!
//! - Under faults, a node's states stay within its memory and the overdraft of a member that was away.
//! - Without faults they stay within its memory, however many groups grow at once.
//! - With full memory a `DEL` runs, also beside a write that is refused, and what it frees can be used again.

use sunstar_base::call::call_of;
use sunstar_base::{Micros, NodeId, Slot};
use sunstar_client::{Rejection, Reply};

use super::Run;
use super::trials::{ANSWERED_WITHIN, TAGS};
use crate::trials::{BALLAST_BYTES, Told, ballast};
use crate::verdict::Failure;

/// Beyond a quarter of its memory, as the manual has it.
const OVERDRAFT_BYTES: u64 = 8 << 20;

/// What each group's sessions and their small replies may add while it is filled: they are never refused.
const SESSIONS_BYTES: u64 = 4 << 10;

/// So long a refusal may stand when there is room again.
const REFUSAL_MAX: Micros = Micros::from_secs(5);

const FULL: Told = Told::Rejected(Rejection::MemoryFull);

/// A call, with its key.
type Call = (String, Vec<u8>);

impl Run<'_, '_> {
    /// What holds at any time.
    pub(super) fn check_overdraft(&self) -> Result<(), Failure> {
        let memory = self.plan.shape.memory_max;
        if self.plan.shape.ballast_values() == 0 {
            return Ok(());
        }
        self.check_memory(memory + memory / 4 + OVERDRAFT_BYTES)
    }

    /// Ends the trials and deletes their ballast: the phases after the storm demand that writes are taken.
    pub(super) fn unload(&mut self) -> Result<(), Failure> {
        let values = self.plan.shape.ballast_values();
        if values == 0 {
            return Ok(());
        }
        self.tester.has_stopped = true;
        self.go_on_while(self.world.now() + ANSWERED_WITHIN, Self::awaits_trials)?;
        self.free(&TAGS.map(|tag| deletion(&format!("{{{tag}}}"), 0..2 * values)))
    }

    /// Fills the memory of a settled cluster through all groups at once, and frees it again.
    pub(super) fn fill_memory(&mut self) -> Result<(), Failure> {
        let values = self.plan.shape.ballast_values();
        if values == 0 || !self.all_groups_undo_calls() {
            return Ok(());
        }
        let tags = self.tag_of_each_group();
        let held = self.state_bytes().map(|(_, bytes)| bytes).max().unwrap_or(0);
        let bytes_max = held.max(self.plan.shape.memory_max) + SESSIONS_BYTES * tags.len() as u64;
        let (mut next, mut count) = (0, values / 2);
        while count > 0 {
            let calls: Vec<Call> = tags.iter().map(|tag| growth(tag, next..next + count)).collect();
            let told = self.ask(&calls, false)?;
            self.check_memory(bytes_max)?;
            next += count;
            if !told.iter().any(|told| matches!(told, Told::Reply(Reply::Array(_)))) {
                count /= 4;
            }
        }
        self.ledger.count("memory filled");
        let pair = |tag: &String| [growth(tag, next..next + values), deletion(tag, 0..next)];
        let told = self.ask(&tags.iter().flat_map(pair).collect::<Vec<_>>(), false)?;
        if !told.chunks(2).all(|told| matches!(told[1], Told::Reply(Reply::Integer(_)))) {
            return Err(self.failure("full memory refuses a deletion", format!("{told:?}")));
        }
        self.check_memory(bytes_max)?;
        let until = self.world.now() + REFUSAL_MAX;
        while self.ask(&[growth(&tags[0], 0..1)], false)? == [FULL] {
            if self.world.now() > until {
                return Err(self.failure("memory that was freed is refused", self.world.describe()));
            }
        }
        Ok(())
    }

    fn free(&mut self, deletions: &[Call]) -> Result<(), Failure> {
        // The first may have met a session that had expired.
        for _ in 0..2 {
            match self.ask(deletions, false)? {
                told if told.iter().all(|it| matches!(it, Told::Reply(_))) => return Ok(()),
                told if told.contains(&FULL) => break,
                _ => {}
            }
        }
        Err(self.failure("full memory refuses a deletion", self.world.describe()))
    }

    fn check_memory(&self, bytes_max: u64) -> Result<(), Failure> {
        let Some((node, bytes)) = self.state_bytes().find(|&(_, bytes)| bytes > bytes_max) else {
            return Ok(());
        };
        let detail = format!("{node} holds {bytes} bytes, and may hold {bytes_max}");
        Err(self.failure("a node exceeds its memory", detail))
    }

    /// Of each node that runs.
    fn state_bytes(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.world.nodes.values().filter_map(|node| {
            let cores = node.process.as_ref()?.cores();
            Some((node.id, cores.map(|core| core.reactor.status(false).state_bytes).sum()))
        })
    }

    /// Of those that own slots.
    fn tag_of_each_group(&self) -> Vec<String> {
        let map = self.world.map();
        let owners = map.groups.iter().map(|it| map.owned(it.id)).filter(|it| !it.is_empty());
        let tags = || (0_u64..).map(|number| format!("{{fill{number}}}"));
        owners
            .filter_map(|slots| tags().find(|tag| slots.contains(Slot::of_key(tag.as_bytes()))))
            .collect()
    }
}

/// A small transaction that makes large values.
fn growth(tag: &str, numbers: std::ops::Range<usize>) -> Call {
    let last = (BALLAST_BYTES - 1).to_string();
    let makes = numbers.map(|number| call_of(["SETRANGE", &ballast(tag, number), &last, "x"]));
    (tag.to_owned(), call_of(["EXEC", "0"].map(Vec::from).into_iter().chain(makes)))
}

fn deletion(tag: &str, numbers: std::ops::Range<usize>) -> Call {
    let keys = numbers.map(|number| ballast(tag, number));
    (tag.to_owned(), call_of(std::iter::once("DEL".to_owned()).chain(keys)))
}

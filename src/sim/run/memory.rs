//! Runs with little memory: limit tests fill it during the faults, and the run itself once more when all has settled.
//!
//! - Under faults, a node's states stay within its memory plus the excess allowed for a member that was down.
//! - Without faults they stay within its memory, however many groups grow at once.
//! - With full memory a `DEL` runs, also beside a write that is refused, and what it frees can be used again.

use sunstar_base::call::call_of;
use sunstar_base::{Micros, NodeId, Slot};
use sunstar_client::{Rejection, Reply};

use super::Run;
use super::limit_tester::{HASH_TAGS, REPLY_TIMEOUT};
use crate::limit_trials::{FILLER_VALUE_BYTES, LimitTestOutcome, filler_key};
use crate::run_report::Failure;

/// The fixed part of the documented memory overshoot: a node may exceed its limit by a quarter plus this many bytes.
const MEMORY_OVERSHOOT_MAX: u64 = 8 << 20;

/// The extra bytes allowed per group for sessions and their cached replies, which are stored even if memory is full.
const SESSION_BYTES_PER_GROUP: u64 = 4 << 10;

/// How long writes may still be rejected after memory was freed.
const RECOVERY_TIMEOUT: Micros = Micros::from_secs(5);

const MEMORY_FULL_ERROR: LimitTestOutcome = LimitTestOutcome::Rejected(Rejection::MemoryFull);

type KeyedCommand = (String, Vec<u8>);

impl Run<'_, '_> {
    /// Checks the memory bound that must hold even under faults.
    pub(super) fn check_memory_bound(&self) -> Result<(), Failure> {
        let memory = self.plan.spec.memory_max;
        if self.plan.spec.values_to_fill_memory() == 0 {
            return Ok(());
        }
        self.check_memory(memory + memory / 4 + MEMORY_OVERSHOOT_MAX)
    }

    /// Stops testing resource limits and deletes the values that fill memory, so that later phases can write.
    pub(super) fn delete_memory_filler_values(&mut self) -> Result<(), Failure> {
        let values = self.plan.spec.values_to_fill_memory();
        if values == 0 {
            return Ok(());
        }
        self.limit_tester.has_stopped = true;
        self.run_while(self.world.now() + REPLY_TIMEOUT, Self::has_pending_limit_tests)?;
        let deletions = HASH_TAGS.map(|tag| delete_request(&format!("{{{tag}}}"), 0..2 * values));
        self.run_deletions(&deletions)
    }

    /// Fills the memory of a settled cluster through all groups at once, and frees it again.
    pub(super) fn fill_and_free_memory(&mut self) -> Result<(), Failure> {
        let values = self.plan.spec.values_to_fill_memory();
        if values == 0 || !self.all_groups_serve() {
            return Ok(());
        }
        let tags = self.hash_tag_per_group();
        let held = self.state_size_by_node().map(|(_, bytes)| bytes).max().unwrap_or(0);
        let bytes_max =
            held.max(self.plan.spec.memory_max) + SESSION_BYTES_PER_GROUP * tags.len() as u64;
        let (mut next, mut count) = (0, values / 2);
        while count > 0 {
            let calls: Vec<KeyedCommand> =
                tags.iter().map(|tag| memory_fill_request(tag, next..next + count)).collect();
            let told = self.run_requests(&calls, false)?;
            self.check_memory(bytes_max)?;
            next += count;
            if !told.iter().any(|told| matches!(told, LimitTestOutcome::Reply(Reply::Array(_)))) {
                count /= 4;
            }
        }
        self.observations.count("memory filled");
        let pair = |tag: &String| {
            [memory_fill_request(tag, next..next + values), delete_request(tag, 0..next)]
        };
        let told = self.run_requests(&tags.iter().flat_map(pair).collect::<Vec<_>>(), false)?;
        if !told.chunks(2).all(|told| matches!(told[1], LimitTestOutcome::Reply(Reply::Integer(_))))
        {
            return Err(self.failure("full memory refuses a deletion", format!("{told:?}")));
        }
        self.check_memory(bytes_max)?;
        let until = self.world.now() + RECOVERY_TIMEOUT;
        let one_value = [memory_fill_request(&tags[0], 0..1)];
        while self.run_requests(&one_value, false)? == [MEMORY_FULL_ERROR] {
            if self.world.now() > until {
                return Err(self
                    .failure("memory that was freed is refused", self.world.describe_replicas()));
            }
        }
        Ok(())
    }

    fn run_deletions(&mut self, deletions: &[KeyedCommand]) -> Result<(), Failure> {
        // Try twice, because the first attempt may use an expired session.
        for _ in 0..2 {
            match self.run_requests(deletions, false)? {
                outcomes if outcomes.iter().all(|it| matches!(it, LimitTestOutcome::Reply(_))) => {
                    return Ok(());
                }
                outcomes if outcomes.contains(&MEMORY_FULL_ERROR) => break,
                _ => {}
            }
        }
        Err(self.failure("full memory refuses a deletion", self.world.describe_replicas()))
    }

    fn check_memory(&self, bytes_max: u64) -> Result<(), Failure> {
        let Some((node, bytes)) = self.state_size_by_node().find(|&(_, bytes)| bytes > bytes_max)
        else {
            return Ok(());
        };
        let detail = format!("{node} holds {bytes} bytes, and may hold {bytes_max}");
        Err(self.failure("a node exceeds its memory", detail))
    }

    /// Returns the total state size of each running node.
    fn state_size_by_node(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.world.nodes.values().filter_map(|node| {
            let cores = node.process.as_ref()?.cores();
            Some((node.id, cores.map(|core| core.reactor.status(false).state_bytes).sum()))
        })
    }

    fn hash_tag_per_group(&self) -> Vec<String> {
        let map = self.world.shard_map();
        let owners = map.groups.iter().map(|it| map.owned_slots(it.id)).filter(|it| !it.is_empty());
        let tags = || (0_u64..).map(|number| format!("{{fill{number}}}"));
        let slot_of = |tag: &str| Slot::of_key(tag.as_bytes());
        owners.filter_map(|slots| tags().find(|tag| slots.contains(slot_of(tag)))).collect()
    }
}

/// Builds a small transaction that creates large values.
fn memory_fill_request(tag: &str, numbers: std::ops::Range<usize>) -> KeyedCommand {
    let last = (FILLER_VALUE_BYTES - 1).to_string();
    let makes = numbers.map(|number| call_of(["SETRANGE", &filler_key(tag, number), &last, "x"]));
    (tag.to_owned(), call_of(["EXEC", "0"].map(Vec::from).into_iter().chain(makes)))
}

fn delete_request(tag: &str, numbers: std::ops::Range<usize>) -> KeyedCommand {
    let keys = numbers.map(|number| filler_key(tag, number));
    (tag.to_owned(), call_of(std::iter::once("DEL".to_owned()).chain(keys)))
}

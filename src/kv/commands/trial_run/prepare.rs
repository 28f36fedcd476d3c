//! `PREPARE` and `COMMIT`: a slot locks the keys of a gateway's trial run, and validates the keys and the replies of
//! the writes against that run. On a mismatch the slot keeps the locks, so these keys cannot change during the retry.

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_store::collection::ValueFormat;
use sunstar_store::indexes::LockMode;
use sunstar_store::table::KeyMeta;
use sunstar_store::table::records::staged_value_name;
use sunstar_txn::Answer;
use sunstar_txn::dating::ValidityWindow;
use sunstar_txn::encoding::{slots_of, take, take_argument, take_slot, take_word};
use sunstar_txn::envelope::CoveredSlots;
use sunstar_txn::rehearsal::KEYS_CHANGED;

use super::format::{
    CACHE_REPLY_CALL, PREPARE_CHUNK_TAG, PREPARE_PLAN_TAG, digest_of_write, hash_key,
};
use crate::calls::failure::{MALFORMED, limit_error};
use crate::calls::remote::LIMIT_ERROR_TAG;
use crate::calls::reply::ReplyLimit;
use crate::calls::{Keyspace, Outcome, Reply};
use crate::commands::blocking::AwaitedKeys;
use crate::commands::cross::answers::write_answer;
use crate::commands::cross::prepared::{ExecutionContext, PrepareRecord, WriteSet};
use crate::commands::cross::txn_step::{StepRejection, TxnStep, validity_window};
use crate::commands::cross::{participant, primary, transfers};
use crate::commands::transactions::once;
use crate::planted::{PlantedBug, is_planted};

/// The cap on a value's declared size: more than any node holds, yet too small to overflow a sum of sizes.
const DECLARED_VALUE_BYTES_MAX: u64 = 1 << 56;

/// The read set and writes of a gateway's trial run for one slot or slot range.
#[derive(Default)]
struct CommitPlan<'a> {
    /// The timestamp and random seed with which the writes run. `None` if the slot is only to be locked.
    execution_context: Option<ExecutionContext>,
    replies_digest: u64,
    /// The read set: each key's state hash, followed by the length-prefixed key.
    read_set: &'a [u8],
    writes: &'a [u8],
}

/// A trial run's reads and writes, for one slot or several, as decoded from a prepare or commit request.
enum CommitPlans<'a> {
    Single(CommitPlan<'a>),
    PerSlot(Vec<(Slot, CommitPlan<'a>)>),
}

/// The primary slot's additional tasks at commit: the slots to record the decision for, and the calls to run.
struct CommitActions<'a> {
    written_slots: Vec<Slot>,
    commit_calls: Vec<Vec<&'a [u8]>>,
}

/// Handles `PREPARE`: locks and validates one slot's reads and writes of a trial run, or stores a chunk of a large value.
pub(crate) fn prepare(
    space: &mut Keyspace<'_>,
    step: &TxnStep,
    body: &[u8],
    extent: CoveredSlots,
    reply: &mut Reply,
) -> Outcome {
    let body = arguments_of(body).unwrap_or_default();
    let plans = CommitPlans::decode(space, step, &body).ok_or(MALFORMED)?;
    let Some(prepared) = participant::begin(space, step, extent, reply)? else { return Ok(()) };
    let [PREPARE_CHUNK_TAG, head, &[flags], part] = body[..] else {
        return prepare_or_commit(space, step, prepared, &plans, None, reply);
    };
    prepared.remove(space);
    participant::store_prepare_record(space, &prepared, 0..0)?;
    let is_staged = stage_value_chunk(space, step.transaction.nonce, head, flags, part)?;
    write_answer(reply, &Answer::Receipt(if is_staged { &[] } else { KEYS_CHANGED }))
}

/// Handles `COMMIT`: validates and applies the primary slot's share of a trial run, and decides the transaction.
pub(crate) fn commit(
    space: &mut Keyspace<'_>,
    step: &TxnStep,
    [written_slots, mut closing, body]: [&[u8]; 3],
    extent: CoveredSlots,
    reply: &mut Reply,
) -> Outcome {
    let written_slots = slots_of(written_slots).ok_or(MALFORMED)?;
    let plans = CommitPlans::decode(space, step, &arguments_of(body).unwrap_or_default())
        .ok_or(MALFORMED)?;
    let fence = primary::current_abort_fence(space);
    if step.transaction.fence != fence && !is_planted(PlantedBug::FenceIgnored) {
        reply.push_raw(&[&Answer::Aborted.to_bytes()[..], &fence.to_le_bytes()].concat());
        return Ok(());
    }
    let closing = std::iter::from_fn(|| take_argument(&mut closing).and_then(arguments_of));
    let actions = CommitActions { written_slots, commit_calls: closing.collect() };
    let Some(prepared) = participant::begin(space, step, extent, reply)? else { return Ok(()) };
    prepare_or_commit(space, step, prepared, &plans, Some(actions), reply)
}

fn prepare_or_commit(
    space: &mut Keyspace<'_>,
    step: &TxnStep,
    mut prepared: PrepareRecord,
    plans: &CommitPlans<'_>,
    actions: Option<CommitActions<'_>>,
    reply: &mut Reply,
) -> Outcome {
    // The writes are in memory twice: in the call, and in the prepare record.
    let (bytes, params) = (2 * plans.total_write_bytes(), step.params.ok_or(MALFORMED)?);
    space.check_working_memory(bytes)?;
    if !plans.set_prepare_timestamp(space, &mut prepared) {
        return step.refuse(space, StepRejection::NeedsPerSlotSteps, reply);
    }
    let start = space.state_mut().savepoint();
    prepared.remove(space);
    let (savepoint, before) = (space.state_mut().savepoint(), space.tables().memory());
    let data = space.tables().total_data().bytes;
    let (is_shared, is_final) = (params.is_multi_client, actions.is_some());
    let (compared, usage) = space.with_key_usage(step.initial_key_usage(&prepared), |space| {
        space.with_working_memory(bytes, |space| {
            plans.validate(space, &prepared, is_shared, is_final)
        })
    });
    let window = validity_window(space, &usage);
    let has_txn_timestamp = prepared.context.unix_ms() == params.timestamp;
    let validity = if has_txn_timestamp { window } else { window.without_bounds() };
    let others = if actions.is_some() { params.validity } else { ValidityWindow::default() };
    let is_same = !matches!(compared, Ok(false))
        && !window.expired_before_lock()
        && !validity.intersect(others).expired_before_lock()
        && !actions.as_ref().is_some_and(|it| it.is_duplicate(space));
    let actions = actions.filter(|_| is_same && compared.is_ok());
    let growth = if is_same { space.tables().memory().saturating_sub(before) } else { 0 };
    let adds_data = space.adds_data && growth > 0;
    let fits = space.check_prepare_maxmemory(prepared.transaction.nonce, data);
    if actions.is_none() {
        space.roll_back(savepoint);
    }
    if let Some(refusal) = step.validate(space, &mut prepared, usage, actions.is_none()) {
        space.roll_back(start);
        return step.refuse(space, refusal, reply);
    }
    if let Some(actions) = actions {
        return actions.commit(space, step, reply);
    }
    if is_same {
        compared.and(fits)?;
        plans.store_writes(&mut prepared);
    }
    step.begin_answer(&Answer::Receipt(if is_same { &[] } else { KEYS_CHANGED }), reply);
    step.end_answer(space, &prepared, validity, reply);
    space.adds_data = adds_data;
    participant::store_prepare_record(space, &prepared, before..before + growth)
}

/// Appends a chunk to a value being uploaded. Returns false if the transaction was aborted and earlier chunks are gone.
fn stage_value_chunk(
    space: &mut Keyspace<'_>,
    nonce: u64,
    mut head: &[u8],
    flags: u8,
    part: &[u8],
) -> Outcome<bool> {
    let number = take(&mut head).map(u32::from_le_bytes);
    let (number, form) = number.zip(ValueFormat::validate(flags, part)).ok_or(MALFORMED)?;
    let earlier = if form.is_continuation() { Some(number) } else { number.checked_sub(1) };
    if earlier.is_some_and(|it| space.record(&staged_value_name(nonce, it)).is_none()) {
        return Ok(false);
    }
    // If the whole value cannot fit in memory, reject its first chunk, so that no keys are evicted in vain.
    if let Some(cost) = take_word(&mut head).filter(|_| space.rules().announces_staged_cost()) {
        space.budget.check(space.tables().memory() + cost.min(DECLARED_VALUE_BYTES_MAX), false)?;
    }
    let meta = KeyMeta { version: space.tables().context().version, expiry: 0 };
    space.record_cursor(&staged_value_name(nonce, number)).load_encoded(form, part, meta);
    space.adds_data = true;
    Ok(true)
}

impl<'a> CommitPlans<'a> {
    fn decode(space: &Keyspace<'_>, step: &TxnStep, body: &[&'a [u8]]) -> Option<Self> {
        if !step.group_wide {
            return CommitPlan::decode(space, body).map(Self::Single);
        }
        let (pairs, []) = body.as_chunks() else { return None };
        let plans = pairs.iter().map(|&[mut slot, body]| {
            let slot =
                if slot.len() == size_of::<u16>() { take_slot(&mut slot)? } else { return None };
            let plan = CommitPlan::decode(space, &arguments_of(body)?);
            Some((slot, plan.filter(|it| it.execution_context.is_some())?))
        });
        plans.collect::<Option<_>>().map(Self::PerSlot)
    }

    fn total_write_bytes(&self) -> usize {
        match self {
            Self::Single(plan) => plan.writes.len(),
            Self::PerSlot(plans) => plans.iter().map(|(_, plan)| plan.writes.len()).sum(),
        }
    }

    /// Sets the prepare record's timestamp to that of the trial run's writes. Returns false if this group does not
    /// serve one of their slots, or if the slots' timestamps differ.
    fn set_prepare_timestamp(&self, space: &Keyspace<'_>, prepared: &mut PrepareRecord) -> bool {
        match self {
            Self::Single(plan) => {
                prepared.context = plan.execution_context.unwrap_or(prepared.context);
                true
            }
            Self::PerSlot(plans) => {
                let mut timestamps =
                    plans.iter().filter_map(|(_, plan)| Some(plan.execution_context?.unix_ms()));
                let unix_ms = timestamps.next().unwrap_or(prepared.context.unix_ms());
                prepared.context.set_wall_clock_ms(unix_ms);
                timestamps.all(|it| it == unix_ms)
                    && plans.iter().all(|it| space.tables().serves_slot(it.0))
            }
        }
    }

    /// Returns whether each slot's keys and replies still match the gateway's trial run. `is_shared`: several clients'
    /// calls share the transaction. `is_final`: the writes will not be rolled back.
    fn validate(
        &self,
        space: &mut Keyspace<'_>,
        prepared: &PrepareRecord,
        is_shared: bool,
        is_final: bool,
    ) -> Outcome<bool> {
        let awaited = || AwaitedKeys::new(is_shared);
        let plans = match self {
            Self::Single(plan) => {
                return prepared
                    .run_in_context(space, |space| plan.validate(space, awaited(), is_final));
            }
            Self::PerSlot(plans) => plans,
        };
        // Continue after a failure, so that all slots' keys get locked. A changed key is reported rather than a limit
        // error.
        let mut all = Ok(true);
        for (slot, plan) in plans {
            let context = plan.execution_context.unwrap_or(prepared.context);
            let slot_result = space.in_scope(*slot, space.scope, |space| {
                context.run_within(space, |space| plan.validate(space, awaited(), is_final))
            });
            if matches!(all, Ok(true)) || matches!(slot_result, Ok(false)) {
                all = slot_result;
            }
        }
        all
    }

    fn store_writes(&self, prepared: &mut PrepareRecord) {
        match self {
            Self::Single(plan) => prepared.writes = plan.writes.to_vec(),
            Self::PerSlot(plans) => {
                for (slot, plan) in plans.iter().filter(|it| !it.1.writes.is_empty()) {
                    let context = plan.execution_context.unwrap_or(prepared.context);
                    WriteSet { slot: *slot, context, position: 0, writes: plan.writes }
                        .encode(&mut prepared.writes_by_slot);
                }
            }
        }
    }
}

impl<'a> CommitPlan<'a> {
    /// Decodes a trial run's reads and writes for one slot, and frees the run's temporary key copies there.
    fn decode(space: &Keyspace<'_>, body: &[&'a [u8]]) -> Option<Self> {
        let [PREPARE_PLAN_TAG, mut head, read_set, writes] = *body else {
            return matches!(body, [] | [PREPARE_CHUNK_TAG, ..]).then(Self::default);
        };
        let (context, replies_digest) =
            (ExecutionContext::decode(&mut head)?, take_word(&mut head)?);
        space.state().scratch_copies.borrow_mut().take(take_word(&mut head)?);
        Some(Self { execution_context: Some(context), replies_digest, read_set, writes })
    }

    /// Executes the writes, and returns whether keys and replies match the trial run. Locks the keys either way.
    fn validate(
        &self,
        space: &mut Keyspace<'_>,
        awaited: AwaitedKeys,
        is_final: bool,
    ) -> Outcome<bool> {
        let (mut read_set, mut is_same) = (self.read_set, true);
        while let Some((hash, key)) = take_word(&mut read_set).zip(take_argument(&mut read_set)) {
            space.check_key(key)?;
            is_same &= hash_key(space.tables(), key) == hash
                || is_planted(PlantedBug::RehearsedReadIgnored);
            let found = space.tables().find_in_dbs(space.slot, key).map(|it| it.0);
            for database in found.chain([0]).collect::<Vec<_>>() {
                _ = space
                    .in_database(database, |space| space.check_key_lock(key, LockMode::Shared));
            }
        }
        let writes = arguments_of(self.writes).unwrap_or_default();
        let mut replies = Reply::new_nested(Vec::new(), ReplyLimit::NONE);
        let tried = participant::run_requests(space, &writes, awaited, is_final, &mut replies);
        if !is_same {
            return Ok(false);
        }
        tried?;
        let (replies, mut digest) = (replies.into_bytes(), 0_u64);
        let mut rest = &replies[..];
        while let Some((request, response)) = take_word(&mut rest).zip(take_argument(&mut rest)) {
            if let [LIMIT_ERROR_TAG, text @ ..] = response {
                return Err(limit_error(String::from_utf8_lossy(text).into_owned()));
            }
            digest = digest.wrapping_add(digest_of_write(request, response));
        }
        Ok(digest == self.replies_digest)
    }
}

impl CommitActions<'_> {
    /// Returns whether a duplicate of the transaction's `ONCE` has already run.
    fn is_duplicate(&self, space: &Keyspace<'_>) -> bool {
        self.commit_calls.iter().any(|call| {
            matches!(call[..], [CACHE_REPLY_CALL, token, sequence, _] if once::would_skip_command(space, token, sequence))
        })
    }

    fn commit(self, space: &mut Keyspace<'_>, step: &TxnStep, reply: &mut Reply) -> Outcome {
        for call in &self.commit_calls {
            match call[..] {
                [CACHE_REPLY_CALL, token, sequence, response] => {
                    once::store_reply(space, [token, sequence, response])
                }
                [b"PUBLISH" | b"SPUBLISH", ..] => space.call(call, &mut Reply::default()),
                _ => Err(MALFORMED),
            }
            .map_err(|failure| failure.with_message(str::to_owned))?;
        }
        transfers::remove_uploaded_values(space, step.transaction.nonce);
        primary::record_commit(space, &step.transaction, self.written_slots, reply)
    }
}

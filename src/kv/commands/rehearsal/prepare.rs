//! `PREPARE` and `COMMIT` for a transaction that a gateway has run on copies of its keys. Each slot locks the keys, and
//! checks that they are unchanged and that the writes give the same replies. If not, it keeps the locks, so that the
//! keys cannot change again during the retry.

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_store::collection::ValueFormat;
use sunstar_store::indexes::LockMode;
use sunstar_store::table::KeyMeta;
use sunstar_store::table::records::temp_txn_value_record_name;
use sunstar_txn::Answer;
use sunstar_txn::dating::ValidityWindow;
use sunstar_txn::encoding::{slots_of, take, take_argument, take_slot, take_word};
use sunstar_txn::envelope::CoveredSlots;
use sunstar_txn::rehearsal::KEYS_CHANGED_REPLY;

use super::format::{
    CACHE_REPLY_COMMAND, PREPARE_PIECE_TAG, PREPARE_PLAN_TAG, digest_of_write, key_state_hash,
};
use crate::calls::failure::{MALFORMED, limit_error};
use crate::calls::remote::LIMIT_ERROR_TAG;
use crate::calls::reply::ReplyLimit;
use crate::calls::{Keyspace, Outcome, Reply};
use crate::commands::blocking::AwaitedKeys;
use crate::commands::cross::answers::write_answer;
use crate::commands::cross::prepared::{ExecutionContext, HoldRecord, WriteSet};
use crate::commands::cross::txn_step::{StepRejection, TxnStep, validity_window};
use crate::commands::cross::{home, participant, transfers};
use crate::commands::transactions::once;

/// The cap on a value's declared size: more than any node holds, yet too small to overflow a sum of sizes.
const DECLARED_VALUE_BYTES_MAX: u64 = 1 << 56;

/// The keys that a transaction read and the writes that it made when run at the gateway, for one slot or range.
#[derive(Default)]
struct CommitPlan<'a> {
    /// The timestamp and random seed for executing the transaction's writes. `None` if the request only takes locks.
    execution_context: Option<ExecutionContext>,
    replies_digest: u64,
    /// The read set: each key's state hash, followed by the length-prefixed key.
    read_set: &'a [u8],
    encoded_writes: &'a [u8],
}

/// What a transaction read and wrote when it ran at the gateway, as decoded from its prepare or commit request.
enum CommitPlans<'a> {
    SingleSlot(CommitPlan<'a>),
    PerSlot(Vec<(Slot, CommitPlan<'a>)>),
}

/// The extra work of the slot that decides a commit: store the decision for `written_slots`, run `calls_at_commit`.
struct HomeSlotCommitTasks<'a> {
    written_slots: Vec<Slot>,
    calls_at_commit: Vec<Vec<&'a [u8]>>,
}

/// Handles `PREPARE` for a transaction that the gateway has run on copies of its keys: locks and validates its reads
/// and writes in one slot, or stores a piece of a large value.
pub(crate) fn handle_prepare_request(
    space: &mut Keyspace<'_>,
    step: &TxnStep,
    body: &[u8],
    extent: CoveredSlots,
    reply: &mut Reply,
) -> Outcome {
    let body = arguments_of(body).unwrap_or_default();
    let plans = CommitPlans::decode(space, step, &body).ok_or(MALFORMED)?;
    let Some(prepared) = participant::begin_prepare(space, step, extent, reply)? else {
        return Ok(());
    };
    let [PREPARE_PIECE_TAG, head, &[flags], part] = body[..] else {
        return prepare_or_commit(space, step, prepared, &plans, None, reply);
    };
    prepared.remove(space);
    participant::store_hold_record(space, &prepared, 0..0)?;
    let is_staged = append_uploaded_piece(space, step.transaction.nonce, head, flags, part)?;
    write_answer(reply, &Answer::Receipt(if is_staged { &[] } else { KEYS_CHANGED_REPLY }))
}

/// Handles `COMMIT` in the slot that decides a cross-group transaction. Checks that the gateway's tentative run is
/// still valid for this slot's keys, applies its writes to them, and records the decision.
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
    let fence = home::txn_fence(space);
    if step.transaction.fence != fence {
        reply.push_raw(&[&Answer::Aborted.to_bytes()[..], &fence.to_le_bytes()].concat());
        return Ok(());
    }
    let closing = std::iter::from_fn(|| take_argument(&mut closing).and_then(arguments_of));
    let actions = HomeSlotCommitTasks { written_slots, calls_at_commit: closing.collect() };
    let Some(prepared) = participant::begin_prepare(space, step, extent, reply)? else {
        return Ok(());
    };
    prepare_or_commit(space, step, prepared, &plans, Some(actions), reply)
}

fn prepare_or_commit(
    space: &mut Keyspace<'_>,
    step: &TxnStep,
    mut prepared: HoldRecord,
    plans: &CommitPlans<'_>,
    actions: Option<HomeSlotCommitTasks<'_>>,
    reply: &mut Reply,
) -> Outcome {
    // Count the writes' size twice, because both the request and the stored prepared transaction hold a copy.
    let (bytes, params) = (2 * plans.total_write_bytes(), step.params.ok_or(MALFORMED)?);
    space.check_working_memory(bytes)?;
    if !plans.set_prepare_timestamp(space, &mut prepared) {
        return step.refuse(space, StepRejection::MustPrepareEachSlot, reply);
    }
    let start = space.state_mut().savepoint();
    prepared.remove(space);
    let (savepoint, before) = (space.state_mut().savepoint(), space.tables().memory());
    let data = space.tables().total_data().bytes;
    let (is_shared, is_final) = (params.is_multi_client, actions.is_some());
    let (compared, usage) = space.with_lock_state(step.initial_lock_state(&prepared), |space| {
        space.with_working_memory(bytes, |space| {
            plans.validate(space, &prepared, is_shared, is_final)
        })
    });
    let window = validity_window(space, &usage);
    let has_txn_timestamp = prepared.execution_context.unix_ms() == params.timestamp;
    let validity = if has_txn_timestamp { window } else { window.without_bounds() };
    let others = if actions.is_some() { params.validity } else { ValidityWindow::default() };
    let is_same = !matches!(compared, Ok(false))
        && !window.has_key_expired_before_lock()
        && !validity.intersect(others).has_key_expired_before_lock()
        && !actions.as_ref().is_some_and(|it| it.is_duplicate(space));
    let actions = actions.filter(|_| is_same && compared.is_ok());
    let growth = if is_same { space.tables().memory().saturating_sub(before) } else { 0 };
    let adds_data = space.adds_data && growth > 0;
    let fits = space.check_maxmemory_at_prepare(prepared.transaction.nonce, data);
    if actions.is_none() {
        space.roll_back(savepoint);
    }
    if let Some(refusal) = step.validate_and_lock(space, &mut prepared, usage, actions.is_none()) {
        space.roll_back(start);
        return step.refuse(space, refusal, reply);
    }
    if let Some(actions) = actions {
        return actions.commit(space, step, reply);
    }
    if is_same {
        compared.and(fits)?;
        plans.copy_writes_into_record(&mut prepared);
    }
    step.begin_answer(&Answer::Receipt(if is_same { &[] } else { KEYS_CHANGED_REPLY }), reply);
    step.end_answer(space, &prepared, validity, reply);
    space.adds_data = adds_data;
    participant::store_hold_record(space, &prepared, before..before + growth)
}

/// Appends a piece to a value being uploaded. Returns false if the transaction was aborted and earlier pieces are gone.
fn append_uploaded_piece(
    space: &mut Keyspace<'_>,
    nonce: u64,
    mut head: &[u8],
    flags: u8,
    part: &[u8],
) -> Outcome<bool> {
    let number = take(&mut head).map(u32::from_le_bytes);
    let (number, form) = number.zip(ValueFormat::validate(flags, part)).ok_or(MALFORMED)?;
    let earlier = if form.is_continuation() { Some(number) } else { number.checked_sub(1) };
    let record_name = |number| temp_txn_value_record_name(nonce, number);
    if earlier.is_some_and(|it| space.internal_record(&record_name(it)).is_none()) {
        return Ok(false);
    }
    // If the whole value cannot fit in memory, reject its first piece, so that no keys are evicted in vain.
    if let Some(cost) = take_word(&mut head).filter(|_| space.rules().announces_staged_cost()) {
        space.budget.check(space.tables().memory() + cost.min(DECLARED_VALUE_BYTES_MAX), false)?;
    }
    let meta = KeyMeta { version: space.tables().log_context().key_version, expiry: 0 };
    space.internal_record_cursor(&record_name(number)).load_encoded(form, part, meta);
    space.adds_data = true;
    Ok(true)
}

impl<'a> CommitPlans<'a> {
    fn decode(space: &Keyspace<'_>, step: &TxnStep, body: &[&'a [u8]]) -> Option<Self> {
        if !step.may_use_all_group_slots {
            return CommitPlan::decode(space, body).map(Self::SingleSlot);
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
            Self::SingleSlot(plan) => plan.encoded_writes.len(),
            Self::PerSlot(plans) => plans.iter().map(|(_, plan)| plan.encoded_writes.len()).sum(),
        }
    }

    /// Gives the prepared transaction the timestamp at which the gateway computed its writes. Returns false if this
    /// group does not serve one of the slots involved, or if the writes' timestamps differ between slots.
    fn set_prepare_timestamp(&self, space: &Keyspace<'_>, prepared: &mut HoldRecord) -> bool {
        match self {
            Self::SingleSlot(plan) => {
                prepared.execution_context =
                    plan.execution_context.unwrap_or(prepared.execution_context);
                true
            }
            Self::PerSlot(plans) => {
                let mut timestamps =
                    plans.iter().filter_map(|(_, plan)| Some(plan.execution_context?.unix_ms()));
                let unix_ms = timestamps.next().unwrap_or(prepared.execution_context.unix_ms());
                prepared.execution_context.set_unix_ms(unix_ms);
                timestamps.all(|it| it == unix_ms)
                    && plans.iter().all(|it| space.tables().serves_slot(it.0))
            }
        }
    }

    /// Returns whether each slot's keys and replies are still what the gateway saw when it ran the transaction on
    /// copies of the keys. `is_shared`: several clients' calls share the transaction. `is_final`: the writes will not
    /// be rolled back.
    fn validate(
        &self,
        space: &mut Keyspace<'_>,
        prepared: &HoldRecord,
        is_shared: bool,
        is_final: bool,
    ) -> Outcome<bool> {
        let awaited = || AwaitedKeys::new(is_shared);
        let plans = match self {
            Self::SingleSlot(plan) => {
                return prepared
                    .run_in_context(space, |space| plan.validate(space, awaited(), is_final));
            }
            Self::PerSlot(plans) => plans,
        };
        // Continue after a slot fails validation, so that the keys of all slots get locked. If one slot finds a changed
        // key and another exceeds a limit, report the changed key.
        let mut all = Ok(true);
        for (slot, plan) in plans {
            let context = plan.execution_context.unwrap_or(prepared.execution_context);
            let slot_result = space.in_scope(*slot, space.scope, |space| {
                context.run_in_context(space, |space| plan.validate(space, awaited(), is_final))
            });
            if matches!(all, Ok(true)) || matches!(slot_result, Ok(false)) {
                all = slot_result;
            }
        }
        all
    }

    fn copy_writes_into_record(&self, prepared: &mut HoldRecord) {
        match self {
            Self::SingleSlot(plan) => prepared.encoded_writes = plan.encoded_writes.to_vec(),
            Self::PerSlot(plans) => {
                for (slot, plan) in plans.iter().filter(|it| !it.1.encoded_writes.is_empty()) {
                    let execution_context =
                        plan.execution_context.unwrap_or(prepared.execution_context);
                    let encoded_writes = plan.encoded_writes;
                    WriteSet { slot: *slot, execution_context, command_index: 0, encoded_writes }
                        .encode(&mut prepared.writes_by_slot);
                }
            }
        }
    }
}

impl<'a> CommitPlan<'a> {
    /// Decodes the reads to validate and writes to commit in one slot, and frees the transaction's temporary keys there.
    fn decode(space: &Keyspace<'_>, body: &[&'a [u8]]) -> Option<Self> {
        let [PREPARE_PLAN_TAG, mut head, read_set, encoded_writes] = *body else {
            return matches!(body, [] | [PREPARE_PIECE_TAG, ..]).then(Self::default);
        };
        let (context, replies_digest) =
            (ExecutionContext::decode(&mut head)?, take_word(&mut head)?);
        space.state().scratch_copies.borrow_mut().take(take_word(&mut head)?);
        Some(Self { execution_context: Some(context), replies_digest, read_set, encoded_writes })
    }

    /// Executes a transaction's writes, and returns whether the keys it read and the writes' replies are the same as
    /// when the gateway ran it on copies. Locks the keys either way.
    fn validate(
        &self,
        space: &mut Keyspace<'_>,
        awaited: AwaitedKeys,
        is_final: bool,
    ) -> Outcome<bool> {
        let (mut read_set, mut is_same) = (self.read_set, true);
        while let Some((hash, key)) = take_word(&mut read_set).zip(take_argument(&mut read_set)) {
            space.check_key(key)?;
            is_same &= key_state_hash(space.tables(), key) == hash;
            let found = space.tables().find_in_dbs(space.slot, key).map(|it| it.0);
            for database in found.chain([0]).collect::<Vec<_>>() {
                _ = space
                    .in_database(database, |space| space.check_key_lock(key, LockMode::Shared));
            }
        }
        let writes = arguments_of(self.encoded_writes).unwrap_or_default();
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

impl HomeSlotCommitTasks<'_> {
    /// Returns whether a duplicate of the transaction's `ONCE` has already run.
    fn is_duplicate(&self, space: &Keyspace<'_>) -> bool {
        self.calls_at_commit.iter().any(|call| {
            matches!(call[..], [CACHE_REPLY_COMMAND, token, sequence, _] if once::would_skip_command(space, token, sequence))
        })
    }

    fn commit(self, space: &mut Keyspace<'_>, step: &TxnStep, reply: &mut Reply) -> Outcome {
        for call in &self.calls_at_commit {
            match call[..] {
                [CACHE_REPLY_COMMAND, token, sequence, response] => {
                    once::store_reply(space, [token, sequence, response])
                }
                [b"PUBLISH" | b"SPUBLISH", ..] => space.run_command(call, &mut Reply::default()),
                _ => Err(MALFORMED),
            }
            .map_err(|failure| failure.into_limit_error(str::to_owned))?;
        }
        transfers::remove_uploaded_values(space, step.transaction.nonce);
        home::record_commit(space, &step.transaction, self.written_slots, reply)
    }
}

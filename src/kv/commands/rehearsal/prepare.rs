//! `PREPARE` and `COMMIT`: a slot locks the keys of a rehearsal, and compares them and the replies of its writes with what the rehearsal
//! saw. If anything differs the slot keeps the locks, so the next run finds these keys as they will be at its commit.

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_store::collection::Form;
use sunstar_store::indexes::LockMode;
use sunstar_store::table::Meta;
use sunstar_store::table::records::staged_value_name;
use sunstar_txn::Answer;
use sunstar_txn::dating::Validity;
use sunstar_txn::encoding::{slots_of, take, take_argument, take_slot, take_word};
use sunstar_txn::envelope::Extent;
use sunstar_txn::rehearsal::CHANGED;

use super::format::{PLAN, PUT, REMEMBER, digest_of_write, sign_of};
use crate::calls::Outcome;
use crate::calls::failure::{Failure, MALFORMED, limit};
use crate::calls::keyspace::Keyspace;
use crate::calls::remote::LIMIT;
use crate::calls::reply::{Bound, Reply};
use crate::commands::blocking::OwedKeys;
use crate::commands::cross::answers::write_answer;
use crate::commands::cross::prepared::{ExecutionContext, Part, Prepared};
use crate::commands::cross::proposal::{Proposal, Refusal, validity_of};
use crate::commands::cross::{participant, primary, transfers};
use crate::commands::transactions::once;
use crate::planted::{PlantedBug, is_planted};

/// A cap on the announced cost of a value: more than any node holds, and too little to make a sum of sizes overflow.
const ANNOUNCED_MAX: u64 = 1 << 56;

/// What a rehearsal has done in one slot, or in one range.
#[derive(Default)]
struct Plan<'a> {
    /// The context of the writes. `None` if the slot is only to be locked.
    context: Option<ExecutionContext>,
    /// The digest of the writes' replies.
    digest: u64,
    /// Each key that was used, as an argument after its sign.
    signs: &'a [u8],
    writes: &'a [u8],
}

/// The body of a step.
enum Plans<'a> {
    One(Plan<'a>),
    /// The plans of a grouped step, each with its slot.
    Grouped(Vec<(Slot, Plan<'a>)>),
}

/// What only the primary slot does, if the transaction commits.
struct Ending<'a> {
    writers: Vec<Slot>,
    closing: Vec<Vec<&'a [u8]>>,
}

/// `PREPARE`: locks and validates one slot's part of a plan, or stores a part of a value.
pub(crate) fn prepare(
    space: &mut Keyspace<'_>,
    proposal: &Proposal,
    body: &[u8],
    extent: Extent,
    reply: &mut Reply,
) -> Outcome {
    let body = arguments_of(body).unwrap_or_default();
    let plans = Plans::read(space, proposal, &body).ok_or(MALFORMED)?;
    let Some(prepared) = participant::admit(space, proposal, extent, reply)? else { return Ok(()) };
    let [PUT, head, &[flags], part] = body[..] else {
        return settle(space, proposal, prepared, &plans, None, reply);
    };
    prepared.remove(space);
    participant::keep(space, &prepared, 0..0)?;
    let is_staged = stage(space, proposal.transaction.nonce, head, flags, part)?;
    write_answer(reply, &Answer::Receipt(if is_staged { &[] } else { CHANGED }))
}

/// `COMMIT`: validates the primary slot's part of a plan, executes it, and decides the transaction.
pub(crate) fn commit(
    space: &mut Keyspace<'_>,
    proposal: &Proposal,
    [writers, mut closing, body]: [&[u8]; 3],
    extent: Extent,
    reply: &mut Reply,
) -> Outcome {
    let writers = slots_of(writers).ok_or(MALFORMED)?;
    let plans =
        Plans::read(space, proposal, &arguments_of(body).unwrap_or_default()).ok_or(MALFORMED)?;
    let fence = primary::fence_of(space);
    if proposal.transaction.fence != fence && !is_planted(PlantedBug::FenceIgnored) {
        reply.encoded(&[&Answer::Aborted.to_bytes()[..], &fence.to_le_bytes()].concat());
        return Ok(());
    }
    let closing = std::iter::from_fn(|| take_argument(&mut closing).and_then(arguments_of));
    let ending = Ending { writers, closing: closing.collect() };
    let Some(prepared) = participant::admit(space, proposal, extent, reply)? else { return Ok(()) };
    settle(space, proposal, prepared, &plans, Some(ending), reply)
}

fn settle(
    space: &mut Keyspace<'_>,
    proposal: &Proposal,
    mut prepared: Prepared,
    plans: &Plans<'_>,
    ending: Option<Ending<'_>>,
    reply: &mut Reply,
) -> Outcome {
    // The writes take memory twice: in the call, and in the record.
    let (bytes, terms) = (2 * plans.bytes(), proposal.terms.ok_or(MALFORMED)?);
    space.check_working_memory(bytes)?;
    if !plans.adopt_context(space, &mut prepared) {
        return proposal.refuse(space, Refusal::Strayed, reply);
    }
    let start = space.state_mut().savepoint();
    prepared.remove(space);
    let (savepoint, before) = (space.state_mut().savepoint(), space.tables().bytes());
    let data = space.tables().all_data().bytes;
    let (is_shared, is_final) = (terms.is_shared, ending.is_some());
    let (compared, usage) = space.using(proposal.usage(&prepared), |space| {
        space.with_working_memory(bytes, |space| {
            plans.compare(space, &prepared, is_shared, is_final)
        })
    });
    let own = validity_of(space, &usage);
    let validity = if prepared.context.date() == terms.date { own } else { own.apart() };
    let others = if ending.is_some() { terms.validity } else { Validity::default() };
    let is_same = !matches!(compared, Ok(false))
        && !own.has_lapsed()
        && !validity.and(others).has_lapsed()
        && !ending.as_ref().is_some_and(|it| it.is_settled(space));
    let ending = ending.filter(|_| is_same && compared.is_ok());
    let growth = if is_same { space.tables().bytes().saturating_sub(before) } else { 0 };
    let brings_data = space.brings_data && growth > 0;
    let fits = space.check_prepared_data(prepared.transaction.nonce, data);
    if ending.is_none() {
        space.roll_back(savepoint);
    }
    if let Some(refusal) = proposal.judge(space, &mut prepared, usage, ending.is_none()) {
        space.roll_back(start);
        return proposal.refuse(space, refusal, reply);
    }
    if let Some(ending) = ending {
        return ending.commit(space, proposal, reply);
    }
    if is_same {
        compared.and(fits)?;
        plans.keep_writes(&mut prepared);
    }
    proposal.begin_answer(&Answer::Receipt(if is_same { &[] } else { CHANGED }), reply);
    proposal.end_answer(space, &prepared, validity, reply);
    space.brings_data = brings_data;
    participant::keep(space, &prepared, before..before + growth)
}

/// Adds a part to a staged value. Returns false if the earlier parts are gone, because a resolver has aborted the transaction.
fn stage(
    space: &mut Keyspace<'_>,
    nonce: u64,
    mut head: &[u8],
    flags: u8,
    part: &[u8],
) -> Result<bool, Failure> {
    let number = take(&mut head).map(u32::from_le_bytes);
    let (number, form) = number.zip(Form::checked(flags, part)).ok_or(MALFORMED)?;
    let earlier = if form.is_further() { Some(number) } else { number.checked_sub(1) };
    if earlier.is_some_and(|it| space.record(&staged_value_name(nonce, it)).is_none()) {
        return Ok(false);
    }
    // A value that cannot fit is refused at its first part, before keys are evicted for each of the others.
    if let Some(cost) = take_word(&mut head).filter(|_| space.rules().announces_staged_cost()) {
        space.room.check(space.tables().bytes() + cost.min(ANNOUNCED_MAX), false)?;
    }
    let meta = Meta { version: space.tables().moment().version, expiry: 0 };
    space.record_cursor(&staged_value_name(nonce, number)).load(form, part, meta);
    space.brings_data = true;
    Ok(true)
}

impl<'a> Plans<'a> {
    fn read(space: &Keyspace<'_>, proposal: &Proposal, body: &[&'a [u8]]) -> Option<Self> {
        if !proposal.is_grouped {
            return Plan::read(space, body).map(Self::One);
        }
        let (pairs, []) = body.as_chunks() else { return None };
        let plans = pairs.iter().map(|&[mut slot, body]| {
            let slot =
                if slot.len() == size_of::<u16>() { take_slot(&mut slot)? } else { return None };
            Some((slot, Plan::read(space, &arguments_of(body)?).filter(|it| it.context.is_some())?))
        });
        plans.collect::<Option<_>>().map(Self::Grouped)
    }

    /// The bytes of all writes.
    fn bytes(&self) -> usize {
        match self {
            Self::One(plan) => plan.writes.len(),
            Self::Grouped(plans) => plans.iter().map(|(_, plan)| plan.writes.len()).sum(),
        }
    }

    /// Gives the record the date of the rehearsal. Returns false if a grouped step lacks a slot, or its plans differ in their dates.
    fn adopt_context(&self, space: &Keyspace<'_>, prepared: &mut Prepared) -> bool {
        match self {
            Self::One(plan) => {
                prepared.context = plan.context.unwrap_or(prepared.context);
                true
            }
            Self::Grouped(plans) => {
                let mut dates = plans.iter().filter_map(|(_, plan)| Some(plan.context?.date()));
                let date = dates.next().unwrap_or(prepared.context.date());
                prepared.context.set_date(date);
                dates.all(|it| it == date) && plans.iter().all(|it| space.tables().serves(it.0))
            }
        }
    }

    /// Compares each plan in its slot. `is_shared`: several calls share the transaction. `is_final`: the writes will not be undone.
    fn compare(
        &self,
        space: &mut Keyspace<'_>,
        prepared: &Prepared,
        is_shared: bool,
        is_final: bool,
    ) -> Result<bool, Failure> {
        let owed = || OwedKeys::new(is_shared);
        let plans = match self {
            Self::One(plan) => {
                return prepared.apply(space, |space| plan.compare(space, owed(), is_final));
            }
            Self::Grouped(plans) => plans,
        };
        // All plans are compared, so that all keys are locked. A limit counts only if none of the keys has changed.
        let mut all = Ok(true);
        for (slot, plan) in plans {
            let context = plan.context.unwrap_or(prepared.context);
            let own = space.within(*slot, space.scope, |space| {
                context.apply(space, |space| plan.compare(space, owed(), is_final))
            });
            if matches!(all, Ok(true)) || matches!(own, Ok(false)) {
                all = own;
            }
        }
        all
    }

    fn keep_writes(&self, prepared: &mut Prepared) {
        match self {
            Self::One(plan) => prepared.writes = plan.writes.to_vec(),
            Self::Grouped(plans) => {
                for &(slot, Plan { context, writes, .. }) in
                    plans.iter().filter(|it| !it.1.writes.is_empty())
                {
                    let context = context.unwrap_or(prepared.context);
                    Part { slot, context, ordinal: 0, writes }.write(&mut prepared.parts);
                }
            }
        }
    }
}

impl<'a> Plan<'a> {
    /// Decodes a plan, and frees the scratch copy that the rehearsal no longer needs.
    fn read(space: &Keyspace<'_>, body: &[&'a [u8]]) -> Option<Self> {
        let [PLAN, mut head, signs, writes] = *body else {
            return matches!(body, [] | [PUT, ..]).then(Self::default);
        };
        let (context, digest) = (ExecutionContext::take(&mut head)?, take_word(&mut head)?);
        space.state().scratches.borrow_mut().take(take_word(&mut head)?);
        Some(Self { context: Some(context), digest, signs, writes })
    }

    /// Executes the writes, and returns whether keys and replies are as in the rehearsal. The keys are locked even if they are not.
    fn compare(
        &self,
        space: &mut Keyspace<'_>,
        owed: OwedKeys,
        is_final: bool,
    ) -> Result<bool, Failure> {
        let (mut signs, mut is_same) = (self.signs, true);
        while let Some((sign, key)) = take_word(&mut signs).zip(take_argument(&mut signs)) {
            space.check_key(key)?;
            is_same &= sign_of(space.tables(), key) == sign
                || is_planted(PlantedBug::RehearsedReadIgnored);
            let found = space.tables().in_databases(space.slot, key).map(|it| it.0);
            for database in found.chain([0]).collect::<Vec<_>>() {
                _ = space.in_database(database, |space| space.use_key(key, LockMode::Shared));
            }
        }
        let writes = arguments_of(self.writes).unwrap_or_default();
        let mut receipt = Reply::inner(Vec::new(), Bound::NONE);
        let tried = participant::try_out(space, &writes, owed, is_final, &mut receipt);
        if !is_same {
            return Ok(false);
        }
        tried?;
        let (receipt, mut digest) = (receipt.into_bytes(), 0_u64);
        let mut rest = &receipt[..];
        while let Some((request, response)) = take_word(&mut rest).zip(take_argument(&mut rest)) {
            if let [LIMIT, text @ ..] = response {
                return Err(limit(String::from_utf8_lossy(text).into_owned()));
            }
            digest = digest.wrapping_add(digest_of_write(request, response));
        }
        Ok(digest == self.digest)
    }
}

impl Ending<'_> {
    /// Whether another copy of the transaction's `ONCE` has run first.
    fn is_settled(&self, space: &Keyspace<'_>) -> bool {
        self.closing.iter().any(|call| {
            matches!(call[..], [REMEMBER, token, sequence, _] if once::is_settled(space, token, sequence))
        })
    }

    fn commit(self, space: &mut Keyspace<'_>, proposal: &Proposal, reply: &mut Reply) -> Outcome {
        for call in &self.closing {
            match call[..] {
                [REMEMBER, token, sequence, response] => {
                    once::remember(space, [token, sequence, response])
                }
                [b"PUBLISH" | b"SPUBLISH", ..] => space.call(call, &mut Reply::default()),
                _ => Err(MALFORMED),
            }
            .map_err(|failure| failure.reworded(str::to_owned))?;
        }
        transfers::unstage(space, proposal.transaction.nonce);
        primary::decide(space, &proposal.transaction, self.writers, reply)
    }
}

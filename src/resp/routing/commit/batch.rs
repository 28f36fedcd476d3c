//! The transactions that share one commit, and the call that runs them in turn.

use std::cell::RefCell;
use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::{ConnectionId, GroupId, Slot, Time};
use sunstar_kv::KeyLock;
use sunstar_txn::EACH;
use sunstar_txn::coordinator::Method;
use sunstar_wire::resp::elements_of;

use super::driver::CommitClients;
use crate::connection::Pending;
use crate::plan::{BatchingInfo, ScriptSources, Step};
use crate::protocol::{CallResult, ErrorClass, Refusal, Rope, UNANSWERED_WRITE};

/// The most bytes that the calls of one batch may have together.
const CALL_BYTES_MAX: usize = 512 << 10;

/// A batch's maximum weight. Each key weighs 1; a script weighs more, because a conflict reruns all scripts.
const BATCH_WEIGHT_MAX: usize = 1_024;
const SCRIPT_WEIGHT: usize = 4;

/// A key or a client's pipeline, which only one of a core's batched commits may use at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Resource {
    Key(KeyLock),
    /// A client's pipeline, whose commands must commit in order.
    Pipeline(ConnectionId),
}

/// One client's transaction in a batch that commits together, with the job that waits for its result.
#[derive(Debug)]
pub(crate) struct BatchMember {
    pub(super) queued_at: Time,
    pub(crate) job_id: u64,
    pub(crate) step: Step,
    pub(crate) pending: Pending,
    pub(super) call: Rope,
    pub(super) batching_info: Box<BatchingInfo>,
    pub(super) resources: Vec<Resource>,
    /// The groups that the transaction needs, in ascending order, if it may be batched with transactions on unrelated keys.
    pub(super) groups: Option<Vec<GroupId>>,
    /// Whether another transaction on this core has needed one of this transaction's keys at the same time.
    pub(super) has_key_conflict: bool,
    /// The most transactions in a batch that this one joins; lowered after a failed batch if later commands wait for it.
    pub(super) members_max: usize,
}

#[derive(Debug, Default)]
pub(crate) struct TxnBatch {
    pub(super) members: Vec<BatchMember>,
    bytes: usize,
    pub(super) weight: usize,
    /// The cross-group commit method that works for every transaction in the batch.
    pub(crate) commit_method: Method,
    has_watch_or_once: bool,
    /// The slot whose log must decide the commit, if any of the batch's transactions requires a specific one.
    pub(crate) primary_slot: Option<Slot>,
    pub(crate) join_policy: JoinPolicy,
    /// Whether transactions were added since the batch was last encoded as a request.
    has_new_members: bool,
    /// Whether the batch waits for a group that seems down. Meanwhile other transactions may use its keys.
    pub(crate) is_suspended: bool,
    /// The pooling state; `Some` if the batch also accepts transactions on unrelated keys.
    pub(crate) pool_state: Option<PooledBatchState>,
}

/// The extra state of a batch that pools transactions on unrelated keys.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct PooledBatchState {
    pub(super) started_at: Time,
    /// The size limit, roughly in keys, for batching unrelated transactions, as of this batch's start.
    pub(super) weight_max: usize,
    /// The groups that every transaction in the batch needs, in ascending order. There is at least one.
    pub(super) common_groups: Vec<GroupId>,
    /// The groups that at least one transaction in the batch needs, in ascending order.
    pub(super) groups: Vec<GroupId>,
    /// Whether a transaction on unrelated keys was added to the batch after its first transaction.
    pub(super) has_unrelated_txns: bool,
    /// Whether this batch counts towards the in-flight limit that makes further unrelated transactions wait.
    pub(crate) counts_as_in_flight: bool,
    /// The commit has had to release its locks and begin again.
    pub(crate) has_restarted: bool,
    /// The commit takes much longer than others have.
    pub(super) is_overdue: bool,
}

/// A shared handle to transactions that commit together. More may be added; the commit picks them up before its next step.
pub(crate) type SharedBatch = Rc<RefCell<TxnBatch>>;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum JoinPolicy {
    /// Any transaction may join, because the batch's commit has not started.
    Open,
    /// Only transactions that fit the batch's primary slot and commit method may join, because both are fixed by now.
    CompatibleOnly,
    #[default]
    Closed,
}

impl BatchMember {
    pub(super) fn weight(&self) -> usize {
        self.batching_info.slots.len()
            + if self.batching_info.method == Method::Drafted { 0 } else { SCRIPT_WEIGHT }
    }
}

impl TxnBatch {
    /// An empty batch that has not begun.
    pub(super) fn open(pool_state: Option<PooledBatchState>) -> SharedBatch {
        Rc::new(RefCell::new(Self { join_policy: JoinPolicy::Open, pool_state, ..Self::default() }))
    }

    pub(super) fn accepts_member(&self, member: &BatchMember) -> bool {
        let method = self.commit_method.max(member.batching_info.method);
        let is_open = match self.join_policy {
            JoinPolicy::Open => true,
            JoinPolicy::CompatibleOnly => {
                (member.batching_info.primary_slot.is_none() || self.primary_slot.is_some())
                    && method == self.commit_method
            }
            JoinPolicy::Closed => false,
        };
        let primaries = self.primary_slot.zip(member.batching_info.primary_slot);
        is_open
            && !(member.has_key_conflict
                && self.pool_state.as_ref().is_some_and(|it| it.common_groups != it.groups))
            && !(method.may_rehearse()
                && (self.has_watch_or_once || member.batching_info.has_watch_or_once))
            && self.members.len() < member.members_max.min(self.members[0].members_max)
            && self.bytes + member.call.len() <= CALL_BYTES_MAX
            && self.weight + member.weight() <= BATCH_WEIGHT_MAX
            && primaries.is_none_or(|(own, other)| own == other)
    }

    pub(super) fn add(&mut self, member: BatchMember) {
        self.bytes += member.call.len();
        self.weight += member.weight();
        self.primary_slot = self.primary_slot.or(member.batching_info.primary_slot);
        self.commit_method = self.commit_method.max(member.batching_info.method);
        self.has_watch_or_once |= member.batching_info.has_watch_or_once;
        self.members.push(member);
        self.has_new_members = true;
    }

    pub(super) fn has_key_conflict(&self) -> bool {
        self.members.iter().any(|member| member.has_key_conflict)
    }

    pub(crate) const fn has_multiple_txns(&self) -> bool {
        self.members.len() > 1
    }

    pub(crate) fn commit_clients(&self) -> CommitClients {
        match &self.pool_state {
            Some(pool) if pool.has_unrelated_txns => {
                CommitClients::UnrelatedTxns(pool.common_groups.clone())
            }
            _ if self.has_multiple_txns() => CommitClients::SharedCommit,
            _ => CommitClients::OneClient,
        }
    }

    /// Whether the batch is overdue, possibly because of a group or lock that some of its transactions do not need.
    pub(crate) fn delays_unrelated_txns(&self, has_met_lock: bool) -> bool {
        self.pool_state.as_ref().is_some_and(|pool| pool.is_overdue && pool.has_unrelated_txns)
// A batch with contended keys is not split, because its members would then conflict with each other.
&& !self.has_key_conflict()
            && (has_met_lock
                || self.members.iter().any(|member| member.groups != self.members[0].groups))
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.members.iter().flat_map(|member| member.batching_info.slots.iter().copied())
    }

    pub(crate) fn resources(&self) -> impl Iterator<Item = Resource> {
        self.members.iter().flat_map(|member| member.resources.iter().copied())
    }

    /// Returns the batch encoded as one request, if transactions were added since that was last returned.
    pub(crate) fn take_call(&mut self) -> Option<(Vec<u8>, Rope)> {
        std::mem::take(&mut self.has_new_members).then(|| self.encode_request())
    }

    /// Encodes the batch's transactions as one request. Returns the prefix with their script sources, and the request.
    fn encode_request(&self) -> (Vec<u8>, Rope) {
        if let [member] = &self.members[..] {
            return (member.batching_info.sources.call_prefix(), member.call.clone());
        }
        let (mut sources, mut call) = (ScriptSources::default(), Rope::from(call_of([EACH])));
        for member in &self.members {
            sources.extend(&member.batching_info.sources);
            call.push_length(member.call.len());
            call.append(&member.call);
        }
        (sources.call_prefix(), call)
    }

    /// Divides the outcome of the batch's commit into one for each member.
    pub(super) fn split_outcome(&self, outcome: CallResult) -> Vec<CallResult> {
        let count = self.members.len();
        let error = match outcome {
            outcome if count == 1 => return vec![outcome],
            Ok(bytes) => match elements_of(&bytes).filter(|replies| replies.len() == count) {
                Some(replies) => return replies.iter().map(|it| Ok(bytes.slice_ref(it))).collect(),
                None => UNANSWERED_WRITE,
            },
            Err(error) if error.code() == ErrorClass::Uncertain => UNANSWERED_WRITE,
            Err(_) => Refusal::BatchFailed.into(),
        };
        vec![Err(error); count]
    }
}

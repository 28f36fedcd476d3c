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
use crate::plan::{CommitBatchingInfo, ScriptSources, StepId};
use crate::protocol::{CallResult, ErrorClass, Refusal, Rope, UNANSWERED_WRITE_FAILURE};

/// The most bytes that the calls of one batch may have together.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// The size limit of a shared commit, in keys. A script counts as several, because a conflict reruns all scripts.
const BATCH_WEIGHT_MAX: usize = 1_024;
const SCRIPT_WEIGHT: usize = 4;

/// A key or a client connection that a batch of transactions uses. A core's other batches must wait for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum KeyOrPipeline {
    Key(KeyLock),
    /// A client's pipeline, whose commands must commit in order.
    ClientPipeline(ConnectionId),
}

/// One client's transaction in a batch that commits together, with the job that waits for its result.
#[derive(Debug)]
pub(crate) struct BatchMember {
    pub(super) queued_at: Time,
    pub(crate) job_id: u64,
    pub(crate) step_id: StepId,
    pub(crate) pending_command: Pending,
    pub(super) encoded_txn: Rope,
    pub(super) batching_info: Box<CommitBatchingInfo>,
    pub(super) used_keys_and_pipelines: Vec<KeyOrPipeline>,
    /// The groups that the transaction needs, in ascending order, if it may be batched with transactions on unrelated keys.
    pub(super) groups: Option<Vec<GroupId>>,
    /// Whether another transaction on this core has needed one of this transaction's keys at the same time.
    pub(super) has_key_conflict: bool,
    /// The size limit, in transactions, of any batch that this transaction joins. It is lowered behind a batch with
    /// large replies. It is 1 only for the retry after a batch fails, if later pipelined commands wait for this one.
    pub(super) batch_len_max: usize,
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
    pub(crate) home_slot: Option<Slot>,
    pub(crate) admission: BatchAdmission,
    /// Whether transactions were added since the batch was last encoded as a request.
    has_new_members: bool,
    /// Whether the batch waits for a group that seems down. Meanwhile other transactions may use its keys.
    pub(crate) is_suspended: bool,
    /// Set if transactions may join this batch, and share its commit, even without having a key in common with it.
    pub(crate) pool_state: Option<PooledBatchState>,
}

/// The additional state of a batch whose transactions share no keys, and are committed together only to save work.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct PooledBatchState {
    pub(super) started_at: Time,
    /// The size, roughly in keys, up to which transactions on unrelated keys may join. Fixed when the batch starts.
    pub(super) weight_max: usize,
    /// The groups that every transaction in the batch needs, in ascending order. There is at least one.
    pub(super) groups_needed_by_all: Vec<GroupId>,
    /// The groups that at least one transaction in the batch needs, in ascending order.
    pub(super) groups: Vec<GroupId>,
    /// Whether a transaction on unrelated keys was added to the batch after its first transaction.
    pub(super) has_unrelated_txns: bool,
    /// Whether this batch counts as running. While too many run, new transactions on other keys wait to be batched.
    pub(crate) counts_as_in_flight: bool,
    /// The commit has had to release its locks and begin again.
    pub(crate) has_commit_restarted: bool,
    /// Whether this batch's commit is taking much longer than the average commit.
    pub(super) is_overdue: bool,
}

/// A shared handle to transactions that commit together. More may be added; the commit picks them up before its next step.
pub(crate) type TxnBatchHandle = Rc<RefCell<TxnBatch>>;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum BatchAdmission {
    /// Any transaction may join, because the batch's commit has not started.
    AnyTxnMayJoin,
    /// The batch has already chosen how to commit and which slot decides, so only transactions that agree may join.
    OnlyCompatibleTxns,
    #[default]
    Closed,
}

impl BatchMember {
    pub(super) fn weight(&self) -> usize {
        self.batching_info.slots.len()
            + if self.batching_info.commit_method == Method::Drafted { 0 } else { SCRIPT_WEIGHT }
    }
}

impl TxnBatch {
    /// An empty batch that has not begun.
    pub(super) fn new_open(pool_state: Option<PooledBatchState>) -> TxnBatchHandle {
        let admission = BatchAdmission::AnyTxnMayJoin;
        Rc::new(RefCell::new(Self { admission, pool_state, ..Self::default() }))
    }

    pub(super) fn accepts_member(&self, member: &BatchMember) -> bool {
        let info = &member.batching_info;
        let method = self.commit_method.max(info.commit_method);
        let is_open = match self.admission {
            BatchAdmission::AnyTxnMayJoin => true,
            BatchAdmission::OnlyCompatibleTxns => {
                (info.home_slot.is_none() || self.home_slot.is_some())
                    && method == self.commit_method
            }
            BatchAdmission::Closed => false,
        };
        let primaries = self.home_slot.zip(info.home_slot);
        is_open
            && !(member.has_key_conflict
                && self.pool_state.as_ref().is_some_and(|it| it.groups_needed_by_all != it.groups))
            && !(method.may_rehearse() && (self.has_watch_or_once || info.has_watch_or_once))
            && self.members.len() < member.batch_len_max.min(self.members[0].batch_len_max)
            && self.bytes + member.encoded_txn.len() <= BATCH_BYTES_MAX
            && self.weight + member.weight() <= BATCH_WEIGHT_MAX
            && primaries.is_none_or(|(own, other)| own == other)
    }

    pub(super) fn add(&mut self, member: BatchMember) {
        self.bytes += member.encoded_txn.len();
        self.weight += member.weight();
        self.home_slot = self.home_slot.or(member.batching_info.home_slot);
        self.commit_method = self.commit_method.max(member.batching_info.commit_method);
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

    /// How many transactions the batch has, unless it is the last try of one that others of its pipeline wait for.
    pub(crate) fn restartable_count(&self) -> usize {
        self.members.iter().filter(|member| member.batch_len_max > 1).count()
    }

    pub(crate) fn clients_sharing_commit(&self) -> CommitClients {
        use CommitClients::{OneClient, SharedCommit, UnrelatedTxns};
        match &self.pool_state {
            Some(it) if it.has_unrelated_txns => UnrelatedTxns(it.groups_needed_by_all.clone()),
            _ if self.has_multiple_txns() => SharedCommit,
            _ => OneClient,
        }
    }

    /// Whether this shared commit is slow, and may be making transactions wait for a group or lock they do not need.
    pub(crate) fn delays_unrelated_txns(&self, has_met_lock: bool) -> bool {
        self.pool_state.as_ref().is_some_and(|pool| pool.is_overdue && pool.has_unrelated_txns)
// A batch with contended keys is not split, because its members would then conflict with each other.
&& !self.has_key_conflict()
            && (has_met_lock || self.members.iter().any(|it| it.groups != self.members[0].groups))
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.members.iter().flat_map(|member| member.batching_info.slots.iter().copied())
    }

    pub(crate) fn used_keys_and_pipelines(&self) -> impl Iterator<Item = KeyOrPipeline> {
        self.members.iter().flat_map(|member| member.used_keys_and_pipelines.iter().copied())
    }

    /// Encodes the batched transactions as one request. Returns `None` if none was added since the previous call.
    pub(crate) fn take_request_if_changed(&mut self) -> Option<(Vec<u8>, Rope)> {
        std::mem::take(&mut self.has_new_members).then(|| self.encode_request())
    }

    /// Encodes the batch's transactions as one request. Returns the prefix with their script sources, and the request.
    fn encode_request(&self) -> (Vec<u8>, Rope) {
        if let [BatchMember { batching_info, encoded_txn, .. }] = &self.members[..] {
            return (batching_info.script_sources.encode_as_call_prefix(), encoded_txn.clone());
        }
        let (mut sources, mut call) = (ScriptSources::default(), Rope::from(call_of([EACH])));
        for member in &self.members {
            sources.extend(&member.batching_info.script_sources);
            call.push_argument_length(member.encoded_txn.len());
            call.append(&member.encoded_txn);
        }
        (sources.encode_as_call_prefix(), call)
    }

    /// Divides the outcome of the batch's commit into one for each member.
    pub(super) fn split_outcome(&self, outcome: CallResult) -> Vec<CallResult> {
        let count = self.members.len();
        let error = match outcome {
            outcome if count == 1 => return vec![outcome],
            Ok(bytes) => match elements_of(&bytes).filter(|replies| replies.len() == count) {
                Some(replies) => return replies.iter().map(|it| Ok(bytes.slice_ref(it))).collect(),
                None => UNANSWERED_WRITE_FAILURE,
            },
            Err(error) if error.error_class() == ErrorClass::Uncertain => UNANSWERED_WRITE_FAILURE,
            Err(_) => Refusal::BatchFailed.into(),
        };
        vec![Err(error); count]
    }
}

//! Sends a node's edits of the ACL user table to the shard master, one at a time.
//!
//! An edit is applied locally, and the whole resulting table is proposed as a compare-and-swap on its version. If
//! another node changed the table first, the edit is redone on the new table. As only finished tables are logged,
//! applying a log entry does not depend on which commands a release knows, and no password reaches a log.

use std::collections::VecDeque;

use sunstar_base::{Freshness, Micros, Time, UserTable};

use crate::audit::audit;
use crate::guard::Acl;
use crate::selector::LookupFn;
use crate::user::DEFAULT_USER;
use crate::users::{Edit, Users};

/// The timeout for retrying an edit, and for each single attempt.
const EDIT_TIMEOUT: Micros = Micros::from_secs(4);
const EDIT_RETRY_DELAY: Micros = Micros::from_millis(20);

const UNKNOWN_OUTCOME_ERROR: &str = "UNCERTAIN outcome unknown: the change may be stored, but a majority of every group has not \
    confirmed it. See `sunstar ctl health`, and ACL LIST or CONFIG GET";

/// How many users were deleted, or an error that begins with its code.
pub type EditAnswer = Result<usize, String>;

/// A node's queue of edits to the users and settings. `A` identifies the requester of an edit.
#[derive(Debug)]
pub struct UsersEditor<A> {
    command_lookup: LookupFn,
    /// Random bytes that become the cluster's key, if this node is the first to store one.
    node_secret_seed: [u8; 32],
    /// The pending edits. The first one is in progress.
    queue: VecDeque<EditJob<A>>,
    /// The sequence number of the last user table that was proposed to the shard master.
    last_proposal_id: u64,
    /// The earliest time for the next automatic edit, so that a failing one is not retried on every tick.
    next_auto_edit_at: Time,
}

#[derive(Debug)]
struct EditJob<A> {
    /// Who asked for the edit. `None` if the node makes it by itself, to store the initial password or the
    /// cluster's key.
    requester: Option<A>,
    author: String,
    edit: Edit,
    deadline: Time,
    stage: EditStage,
}

#[derive(Debug)]
enum EditStage {
    /// The edit has certainly not been applied, and waits to be proposed.
    Waiting {
        not_before: Time,
        last_error: String,
    },
    Proposed {
        proposed_at: Time,
        deleted_users: usize,
    },
    Done(usize),
}

/// An action that the editor requests from its driver.
#[derive(Debug, PartialEq, Eq)]
pub enum EditorOutput<A> {
    /// Propose this table, and report the result to [`UsersEditor::handle_result`] under this number.
    ProposeUsers(u64, UserTable),
    /// An edit has ended.
    Answer(A, EditAnswer),
}

impl<A> UsersEditor<A> {
    /// Creates an editor. `node_secret_seed` must be cryptographically secure random bytes.
    pub const fn new(command_lookup: LookupFn, node_secret_seed: [u8; 32]) -> Self {
        Self {
            command_lookup,
            node_secret_seed,
            queue: VecDeque::new(),
            last_proposal_id: 0,
            next_auto_edit_at: Time(0),
        }
    }

    /// Queues an edit.
    pub fn enqueue(&mut self, requester: A, author: String, edit: Edit, now: Time) {
        self.push(Some(requester), author, edit, now);
    }

    /// Queues the edit that gives the table the cluster's key, unless it has that. Call this repeatedly from cluster
    /// version 10 on. An open cluster needs the key too, so that a member that misses its closing can still prove itself.
    pub fn store_cluster_key(&mut self, acl: &Acl, now: Time) {
        let is_due = self.queue.is_empty() && now >= self.next_auto_edit_at;
        if is_due && acl.users_freshness() == Freshness::Current && !acl.users().has_cluster_key() {
            self.next_auto_edit_at = now + EDIT_TIMEOUT;
            self.push(None, "the upgrade".to_owned(), Edit::StoreKey, now);
        }
    }

    /// Handles the shard master's result for a proposal. An error means that it was not and will not be applied.
    pub fn handle_result(&mut self, attempt: u64, answer: Result<(), String>, now: Time) {
        use EditStage::{Done, Proposed, Waiting};
        if let Some(job) = self.queue.front_mut().filter(|_| attempt == self.last_proposal_id)
            && let Proposed { deleted_users, .. } = job.stage
        {
            job.stage = match answer {
                Ok(()) => Done(deleted_users),
                Err(last_error) => Waiting { not_before: now + EDIT_RETRY_DELAY, last_error },
            };
        }
    }

    /// Returns the next action. Call it until it returns `None`, after any other method and as time passes.
    pub fn poll(&mut self, acl: &Acl, now: Time) -> Option<EditorOutput<A>> {
        self.store_initial_password(acl, now);
        loop {
            let job = self.queue.front_mut()?;
            let answer = match job.stage {
                EditStage::Done(deleted_users) => job.log_outcome("done", Ok(deleted_users)),
                EditStage::Proposed { proposed_at, .. } if now >= proposed_at + EDIT_TIMEOUT => {
                    job.log_outcome("unknown", Err(UNKNOWN_OUTCOME_ERROR.to_owned()))
                }
                EditStage::Waiting { last_error: ref reason, .. } if now >= job.deadline => Err(
                    format!("TRYAGAIN the {} were not changed: {reason}", job.edit.subject_noun()),
                ),
                EditStage::Waiting { .. } if job.is_superseded(acl.users()) => Ok(0),
                EditStage::Waiting { not_before, .. }
                    if now >= not_before && acl.users_freshness() == Freshness::Current =>
                {
                    match acl.users().apply(&job.edit, self.command_lookup, self.node_secret_seed) {
                        Ok((bytes, deleted_users)) => {
                            job.stage = EditStage::Proposed { proposed_at: now, deleted_users };
                            self.last_proposal_id += 1;
                            let table = UserTable { version: acl.users().version + 1, bytes };
                            return Some(EditorOutput::ProposeUsers(self.last_proposal_id, table));
                        }
                        Err(error) => Err(error),
                    }
                }
                EditStage::Waiting { .. } | EditStage::Proposed { .. } => return None,
            };
            if let Some(requester) = self.queue.pop_front().and_then(|job| job.requester) {
                return Some(EditorOutput::Answer(requester, answer));
            }
        }
    }

    /// Queues an empty edit of the default user, so that the user table, which has the initial password, gets stored.
    fn store_initial_password(&mut self, acl: &Acl, now: Time) {
        if self.queue.is_empty() && acl.users().has_unstored_password {
            let edit = Edit::Set(DEFAULT_USER.to_vec(), Vec::new());
            self.push(None, "the first password".to_owned(), edit, now);
        }
    }

    fn push(&mut self, requester: Option<A>, author: String, edit: Edit, now: Time) {
        let last_error =
            "this node reaches no majority, or waited for an earlier change".to_owned();
        let stage = EditStage::Waiting { not_before: now, last_error };
        let deadline = now + EDIT_TIMEOUT;
        self.queue.push_back(EditJob { requester, author, edit, deadline, stage });
    }
}

impl<A> EditJob<A> {
    /// Whether this edit is the node's own, and what it would add is already there.
    fn is_superseded(&self, users: &Users) -> bool {
        match &self.edit {
            _ if self.requester.is_some() => false,
            Edit::StoreKey => users.has_cluster_key(),
            _ => !users.has_unstored_password,
        }
    }

    fn log_outcome(&self, outcome: &str, answer: EditAnswer) -> EditAnswer {
        if !matches!(self.edit, Edit::StoreKey) {
            audit(&self.author, &self.edit.redacted_text(), outcome);
        }
        answer
    }
}

//! Carries a node's edits to the shard master, one at a time.
//!
//! An edit is applied here, and the whole table is proposed as the successor of the version that it was made from. The
//! shard master refuses it if another node was faster, and the edit is applied again. So applying a log entry does not
//! depend on which commands a program knows, and no password reaches a log.

use std::collections::VecDeque;

use sunstar_base::settings::ClusterSettings;
use sunstar_base::{Freshness, Micros, Time, UserTable};

use crate::audit::audit;
use crate::guard::Guard;
use crate::selector::Catalogue;
use crate::user::DEFAULT_USER;
use crate::users::{Edit, Users};

/// How long an edit is tried, and how long one attempt may take.
const PATIENCE: Micros = Micros::from_secs(4);
const RETRY_AFTER: Micros = Micros::from_millis(20);

const UNCERTAIN: &str = "UNCERTAIN outcome unknown: the change may be stored, but a majority of every group has not \
    confirmed it. See `sunstar ctl health`, and ACL LIST or CONFIG GET";

/// How many users were deleted, or an error that begins with its code.
pub type EditAnswer = Result<usize, String>;

/// A node's edits. `A` names whoever waits for one.
#[derive(Debug)]
pub struct Editor<A> {
    catalogue: Catalogue,
    /// The node key, if this node stores the first table.
    random: [u8; 32],
    /// The first is being worked on.
    queue: VecDeque<Job<A>>,
    /// Numbers the proposals.
    attempt: u64,
    /// No settings are offered earlier, so that a table that cannot take them is not tried at every tick.
    offer_at: Time,
}

#[derive(Debug)]
struct Job<A> {
    /// `None` for an offer, which only fills a gap: the first password, or settings from before an upgrade.
    asker: Option<A>,
    author: String,
    edit: Edit,
    deadline: Time,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// It has certainly not happened.
    Waiting {
        not_before: Time,
        obstacle: String,
    },
    Proposed {
        at: Time,
        deleted: usize,
    },
    Done(usize),
}

/// One thing to do.
#[derive(Debug, PartialEq, Eq)]
pub enum EditorOutput<A> {
    /// Propose this table, and report to [`Editor::answered`] under this number.
    Propose(u64, UserTable),
    /// An edit has ended.
    Answer(A, EditAnswer),
}

impl<A> Editor<A> {
    /// `random`: bytes that nobody can guess.
    pub const fn new(catalogue: Catalogue, random: [u8; 32]) -> Self {
        Self { catalogue, random, queue: VecDeque::new(), attempt: 0, offer_at: Time(0) }
    }

    /// Queues an edit.
    pub fn request(&mut self, asker: A, author: String, edit: Edit, now: Time) {
        self.push(Some(asker), author, edit, now);
    }

    /// Has settings stored that are in force without being stored, unless the table that they would join has any of them.
    /// To be repeated for as long as that is so.
    pub fn offer(&mut self, settings: ClusterSettings, guard: &Guard, now: Time) {
        if self.queue.is_empty() && now >= self.offer_at && guard.freshness() == Freshness::Current
        {
            self.offer_at = now + PATIENCE;
            self.push(None, "the upgrade".to_owned(), Edit::Configure(settings), now);
        }
    }

    /// The shard master has put a proposal in force, or says why it has not and will not.
    pub fn answered(&mut self, attempt: u64, answer: Result<(), String>, now: Time) {
        if let Some(job) = self.queue.front_mut().filter(|_| attempt == self.attempt)
            && let Stage::Proposed { deleted, .. } = job.stage
        {
            job.stage = match answer {
                Ok(()) => Stage::Done(deleted),
                Err(obstacle) => Stage::Waiting { not_before: now + RETRY_AFTER, obstacle },
            };
        }
    }

    /// The next thing to do. To be called until `None` after the other calls, and as time passes.
    pub fn poll(&mut self, guard: &Guard, now: Time) -> Option<EditorOutput<A>> {
        self.offer_first_password(guard, now);
        loop {
            let job = self.queue.front_mut()?;
            let answer = match job.stage {
                Stage::Done(deleted) => job.audited("done", Ok(deleted)),
                Stage::Proposed { at, .. } if now >= at + PATIENCE => {
                    job.audited("unknown", Err(UNCERTAIN.to_owned()))
                }
                Stage::Waiting { ref obstacle, .. } if now >= job.deadline => {
                    Err(format!("TRYAGAIN the {} were not changed: {obstacle}", job.edit.subject()))
                }
                Stage::Waiting { .. } if job.is_overtaken(guard.users()) => Ok(0),
                Stage::Waiting { not_before, .. }
                    if now >= not_before && guard.freshness() == Freshness::Current =>
                {
                    match guard.users().edited(&job.edit, self.catalogue, self.random) {
                        Ok((bytes, deleted)) => {
                            job.stage = Stage::Proposed { at: now, deleted };
                            self.attempt += 1;
                            let table = UserTable { version: guard.users().version + 1, bytes };
                            return Some(EditorOutput::Propose(self.attempt, table));
                        }
                        Err(error) => Err(error),
                    }
                }
                Stage::Waiting { .. } | Stage::Proposed { .. } => return None,
            };
            if let Some(asker) = self.queue.pop_front().and_then(|job| job.asker) {
                return Some(EditorOutput::Answer(asker, answer));
            }
        }
    }

    /// A table without users has the first password already, so storing it takes no rule.
    fn offer_first_password(&mut self, guard: &Guard, now: Time) {
        if self.queue.is_empty()
            && !guard.users().is_stored
            && guard.policy().first_password.is_some()
        {
            self.push(
                None,
                "the first password".to_owned(),
                Edit::Set(DEFAULT_USER.to_vec(), Vec::new()),
                now,
            );
        }
    }

    fn push(&mut self, asker: Option<A>, author: String, edit: Edit, now: Time) {
        let obstacle = "this node reaches no majority, or waited for an earlier change".to_owned();
        let stage = Stage::Waiting { not_before: now, obstacle };
        self.queue.push_back(Job { asker, author, edit, deadline: now + PATIENCE, stage });
    }
}

impl<A> Job<A> {
    /// Whether it is an offer, and somebody else has filled the gap.
    fn is_overtaken(&self, users: &Users) -> bool {
        match &self.edit {
            _ if self.asker.is_some() => false,
            Edit::Configure(offered) => {
                offered.iter().any(|(name, _)| users.settings().get(name).is_some())
            }
            _ => users.is_stored,
        }
    }

    fn audited(&self, outcome: &str, answer: EditAnswer) -> EditAnswer {
        audit(&self.author, &self.edit.without_passwords(), outcome);
        answer
    }
}

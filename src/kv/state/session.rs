//! Sessions: each client's results, so that a retry gets the same answer and no second execution.
//!
//! ```text
//! sequence   … 40   41   42   43   44   45   46 …          SESSION_WINDOW_MAX
//!            forgotten │ ok  none  ok   ok │ none …        │ refused
//!                      lowest              end of `results`
//! ```

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::limits::{SESSION_WINDOW_MAX, SESSIONS_MAX};
use sunstar_base::{Index, Micros, Sequence, SessionId, SessionOwner, WallTime};
use sunstar_store::encoding::content_hash;

use crate::api::command::{Answer, LogPosition, SessionError, Status};
use crate::api::reply_bytes::ReplyBytes;

/// The idle time, in log time, after which a session is closed when another session is opened.
pub const SESSION_IDLE_MAX: Micros = Micros::from_secs(3_600);

/// About how many bytes a session takes besides its results.
const SESSION_OVERHEAD: u64 = 128;

/// The memory accounted for each sequence number in a session's window, in bytes.
const RESULT_BYTES: u64 = size_of::<Option<CachedResult>>() as u64;

const _: () = assert!(RESULT_BYTES == 24, "a result is three words");

/// The result of a command's first and only execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CachedResult {
    /// The command's numeric result, as in [`Answer::number`].
    pub(crate) number: i64,
    /// The index of the log entry in which the command was executed.
    pub(crate) index: Index,
    pub(crate) within_entry: u32,
    pub(crate) status: Status,
}

impl CachedResult {
    /// Builds the command's answer. `is_duplicate` is whether the command is a retry of one already executed.
    pub(crate) const fn answer(self, is_duplicate: bool) -> Answer {
        let log_position = LogPosition { index: self.index, within_entry: self.within_entry };
        Answer { status: self.status, number: self.number, log_position, is_duplicate, reply: None }
    }
}

pub(crate) enum SequenceState {
    /// The sequence has not been executed yet.
    New,
    Executed(CachedResult),
    /// The sequence number is below the session's window, so its result was discarded.
    Forgotten,
    WindowExceeded,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Session {
    /// The session's ID; never changes.
    id: SessionId,
    /// The gateway that has opened the session, if one has; never changes.
    owner: Option<SessionOwner>,
    /// The log time of the session's last batch of commands. Never decreases.
    last_use: WallTime,
    /// The start of the window: results of lower sequence numbers are discarded. At least 1; only the client advances it.
    window_start: Sequence,
    /// The results by offset from `window_start`; `None` if not executed. The last is never `None`, and the length is
    /// at most `SESSION_WINDOW_MAX`.
    results: VecDeque<Option<CachedResult>>,
    /// The sum of the hashes of `results` and `replies`.
    results_hash: u64,
    /// The cached RESP replies of the Redis commands in `results`, by ascending sequence number, with their hashes.
    replies: VecDeque<(Sequence, ReplyBytes, u64)>,
    /// About how many bytes `replies` takes. It depends on content alone, so replicas agree.
    replies_bytes: u64,
}

impl Session {
    /// Creates a session without results, whose window starts at `lowest`.
    pub(crate) fn new(id: SessionId, last_use: WallTime, lowest: Sequence) -> Self {
        Self { id, last_use, window_start: lowest.max(Sequence(1)), ..Self::default() }
    }

    pub(crate) fn with_owner(self, owner: Option<SessionOwner>) -> Self {
        Self { owner, ..self }
    }

    pub(crate) const fn id(&self) -> SessionId {
        self.id
    }

    /// Returns the entry that opened the session. Its ID holds that index, above a counter of 16 bits.
    pub(crate) const fn opened_at(&self) -> Index {
        Index(self.id.0 >> u16::BITS)
    }

    pub(crate) const fn owner(&self) -> Option<SessionOwner> {
        self.owner
    }

    /// Returns the log time of the session's last batch of commands.
    pub(crate) const fn last_use(&self) -> WallTime {
        self.last_use
    }

    /// Returns the lowest sequence that may still be executed or repeated.
    pub(crate) const fn lowest_sequence(&self) -> Sequence {
        self.window_start
    }

    /// Returns the number of sequence numbers from the window's start to the highest one executed.
    pub(crate) fn result_window_len(&self) -> usize {
        self.results.len()
    }

    /// Returns the first cached result at or after `position` in the window, with its position and sequence number.
    pub(crate) fn cached_result_at_or_after(
        &self,
        position: usize,
    ) -> Option<(usize, Sequence, CachedResult)> {
        let mut rest = self.results.iter().enumerate().skip(position);
        let (position, result) = rest.find_map(|(at, result)| Some((at, (*result)?)))?;
        Some((position, Sequence(self.window_start.0 + position as u64), result))
    }

    /// Returns the cached reply of the call with this sequence number.
    pub(crate) fn reply(&self, sequence: Sequence) -> Option<&ReplyBytes> {
        let at = self.replies.binary_search_by_key(&sequence, |&(cached, ..)| cached).ok()?;
        Some(&self.replies[at].1)
    }

    /// Returns the approximate size of the cached replies, in bytes.
    pub(crate) const fn replies_bytes(&self) -> u64 {
        self.replies_bytes
    }

    /// Returns the approximate size of the cached results and replies, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.result_window_len() as u64 * RESULT_BYTES + self.replies_bytes
    }

    /// Caches a call's reply bytes for retries. Its status must have been cached already.
    ///
    /// # Panics
    /// If there is a reply already.
    #[inline]
    pub(crate) fn cache_reply(&mut self, sequence: Sequence, reply: ReplyBytes) {
        let hash = self.reply_hash(sequence, &reply);
        self.results_hash = self.results_hash.wrapping_add(hash);
        self.replies_bytes += reply_memory_bytes(&reply);
        if self.replies.back().is_none_or(|&(last, ..)| last < sequence) {
            return self.replies.push_back((sequence, reply, hash));
        }
        let found = self.replies.binary_search_by_key(&sequence, |&(cached, ..)| cached);
        self.replies.insert(found.expect_err("a sequence has one reply"), (sequence, reply, hash));
    }

    /// Looks up whether `sequence` is new, already executed, or outside the window.
    #[inline]
    pub(crate) fn look_up(&self, sequence: Sequence) -> SequenceState {
        let Some(offset) = sequence.0.checked_sub(self.window_start.0) else {
            return SequenceState::Forgotten;
        };
        if offset >= SESSION_WINDOW_MAX {
            return SequenceState::WindowExceeded;
        }
        match usize::try_from(offset).ok().and_then(|offset| self.results.get(offset)) {
            Some(Some(result)) => SequenceState::Executed(*result),
            _ => SequenceState::New,
        }
    }

    /// Caches the result of a new sequence number, and returns by how much the window grew.
    ///
    /// # Panics
    /// If the sequence number is not new, which means a second execution.
    #[inline]
    pub(crate) fn cache_result(&mut self, sequence: Sequence, result: CachedResult) -> usize {
        let before = self.results.len();
        let offset =
            sequence.0.checked_sub(self.window_start.0).filter(|&at| at < SESSION_WINDOW_MAX);
        let offset = offset.and_then(|offset| usize::try_from(offset).ok());
        let offset = offset.expect("the sequence lies in the window");
        self.results_hash = self.results_hash.wrapping_add(self.result_hash(sequence, &result));
        if offset == before {
            self.results.push_back(Some(result));
        } else {
            self.results.resize(before.max(offset + 1), None);
            let earlier = self.results[offset].replace(result);
            assert!(earlier.is_none(), "sequence {sequence} executed twice: {earlier:?}");
        }
        self.results.len() - before
    }

    /// Discards the results below `lowest_awaited` and updates `last_use`. Returns by how much the window shrank.
    fn begin_batch(&mut self, lowest_awaited: Sequence, now: WallTime) -> usize {
        self.last_use = self.last_use.max(now);
        let passed = lowest_awaited.0.saturating_sub(self.window_start.0);
        let dropped = usize::try_from(passed)
            .map_or(self.result_window_len(), |passed| passed.min(self.result_window_len()));
        if dropped == self.result_window_len() {
            // All results go, so zero their combined hash instead of subtracting each, which would cause CPU cache
            // misses. The allocations are kept for the next results.
            self.results.clear();
            self.replies.clear();
            (self.results_hash, self.replies_bytes) = (0, 0);
        }
        for offset in 0..dropped.min(self.result_window_len()) {
            let Some(Some(result)) = self.results.pop_front() else { continue };
            let hash = self.result_hash(Sequence(self.window_start.0 + offset as u64), &result);
            self.results_hash = self.results_hash.wrapping_sub(hash);
        }
        self.window_start = self.window_start.max(lowest_awaited);
        while let Some((sequence, reply, hash)) = self.replies.front()
            && *sequence < self.window_start
        {
            self.results_hash = self.results_hash.wrapping_sub(*hash);
            self.replies_bytes -= reply_memory_bytes(reply);
            self.replies.pop_front();
        }
        // Release the capacity left over from a load spike.
        if self.results.capacity() > 1_024 && self.results.capacity() / 8 > self.result_window_len()
        {
            self.results.shrink_to(2 * self.result_window_len());
            self.replies.shrink_to(2 * self.result_window_len());
        }
        dropped
    }

    fn content_hash(&self) -> u64 {
        let head = [self.last_use.0, self.window_start.0];
        let seed =
            self.owner.map_or(self.id.0, |it| content_hash::of_words(self.id.0, &it.to_words()));
        content_hash::of_words(seed, &head).wrapping_add(self.results_hash)
    }

    pub(crate) fn recomputed_content_hash(&self) -> u64 {
        let hashes = self.results.iter().enumerate().filter_map(|(offset, result)| {
            let sequence = Sequence(self.window_start.0 + offset as u64);
            Some(self.result_hash(sequence, result.as_ref()?))
        });
        let response =
            self.replies.iter().map(|(sequence, reply, _)| self.reply_hash(*sequence, reply));
        let head = self.content_hash().wrapping_sub(self.results_hash);
        hashes.chain(response).fold(head, u64::wrapping_add)
    }

    #[inline]
    fn result_hash(&self, sequence: Sequence, result: &CachedResult) -> u64 {
        let kind = u64::from(result.within_entry) << 8 | u64::from(result.status.code());
        let number = result.number.cast_unsigned();
        content_hash::of_words(self.id.0, &[sequence.0, result.index.0, kind, number])
    }

    fn reply_hash(&self, sequence: Sequence, reply: &[u8]) -> u64 {
        content_hash::of_bytes(content_hash::of_words(self.id.0, &[sequence.0]), reply)
    }
}

/// Returns the approximate memory use of one cached reply, in bytes.
const fn reply_memory_bytes(reply: &[u8]) -> u64 {
    reply.len() as u64 + 64
}

/// A summary of a session, for display to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionSummary {
    /// The session's ID.
    pub id: SessionId,
    /// The log time of the session's last batch.
    pub last_use: WallTime,
    /// The lowest sequence number whose result the session still caches.
    pub lowest_sequence: Sequence,
    /// The number of command results that the session has cached.
    pub result_count: u64,
}

/// Sessions by id, shared with snapshots.
pub(crate) type SessionList = Vec<(SessionId, Rc<Session>)>;

/// The running totals over all sessions. Code that changes a session must update them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SessionTotals {
    result_window_len: u64,
    reply_bytes: u64,
    /// The sum of the sessions' hashes.
    hash: u64,
}

impl SessionTotals {
    #[inline]
    pub(crate) fn cache_result(
        &mut self,
        session: &mut Session,
        sequence: Sequence,
        result: CachedResult,
    ) {
        let before = session.results_hash;
        self.result_window_len += session.cache_result(sequence, result) as u64;
        let gained = session.results_hash.wrapping_sub(before);
        self.hash = self.hash.wrapping_add(gained);
    }

    #[inline]
    pub(crate) fn cache_reply(
        &mut self,
        session: &mut Session,
        sequence: Sequence,
        reply: ReplyBytes,
    ) {
        let before = session.results_hash;
        self.reply_bytes += reply_memory_bytes(&reply);
        session.cache_reply(sequence, reply);
        self.hash = self.hash.wrapping_add(session.results_hash.wrapping_sub(before));
    }

    fn add(&mut self, session: &Session) {
        self.result_window_len += session.result_window_len() as u64;
        self.reply_bytes += session.replies_bytes;
        self.hash = self.hash.wrapping_add(session.content_hash());
    }

    fn subtract(&mut self, session: &Session) {
        self.result_window_len -= session.result_window_len() as u64;
        self.reply_bytes -= session.replies_bytes;
        self.hash = self.hash.wrapping_sub(session.content_hash());
    }
}

#[derive(Default)]
pub(crate) struct Sessions {
    /// The sessions, ascending by id; new ids are always the highest. At most `SESSIONS_MAX`.
    sorted_by_id: SessionList,
    totals: SessionTotals,
    /// A lower bound on all sessions' `last_use`, which avoids searching for idle sessions on every open.
    oldest_use: WallTime,
}

impl Sessions {
    /// Opens a session, whose id is higher than any before it. First closes the sessions that `owner` had before it
    /// restarted.
    ///
    /// # Errors
    /// [`SessionError::Full`] if there are `SESSIONS_MAX`, none of them idle.
    ///
    /// # Panics
    /// If the id is not higher than all that are open: ids are never reused.
    pub(crate) fn open(
        &mut self,
        id: SessionId,
        owner: Option<SessionOwner>,
        now: WallTime,
    ) -> Result<(), SessionError> {
        self.expire_idle(now);
        if let Some(owner) = owner {
            self.close_matching(|session| session.owner.is_some_and(|it| owner.succeeds(it)));
        }
        if self.sorted_by_id.len() >= SESSIONS_MAX {
            return Err(SessionError::Full);
        }
        self.push(Session::new(id, now, Sequence(1)).with_owner(owner));
        Ok(())
    }

    /// Adds a session whose id is higher than all others'.
    ///
    /// # Panics
    /// If its id is not the highest.
    pub(crate) fn push(&mut self, session: Session) {
        let (id, highest) = (session.id, self.highest_id());
        assert!(highest < Some(id), "session {id} opened after {highest:?}");
        self.oldest_use = self.oldest_use.min(session.last_use);
        if self.sorted_by_id.is_empty() {
            self.oldest_use = session.last_use;
        }
        self.totals.add(&session);
        self.sorted_by_id.push((id, Rc::new(session)));
    }

    pub(crate) fn close(&mut self, id: SessionId) {
        if let Some(position) = self.index_of(id) {
            let (_, session) = self.sorted_by_id.remove(position);
            self.totals.subtract(&session);
        }
    }

    /// Discards the results of session `id` below `lowest_awaited`. Returns the session, unshared from snapshots, and
    /// the totals, which the caller must keep up to date.
    ///
    /// # Errors
    /// [`SessionError::Expired`] if it is not open.
    pub(crate) fn begin_batch(
        &mut self,
        id: SessionId,
        lowest_awaited: Sequence,
        now: WallTime,
    ) -> Result<(&mut Session, &mut SessionTotals), SessionError> {
        let position = self.index_of(id).ok_or(SessionError::Expired)?;
        let session = Rc::make_mut(&mut self.sorted_by_id[position].1);
        self.totals.subtract(session);
        session.begin_batch(lowest_awaited, now);
        self.totals.add(session);
        Ok((session, &mut self.totals))
    }

    /// Returns shared references to all sessions in their current state, for a snapshot.
    pub(crate) fn list_for_snapshot(&self) -> SessionList {
        self.sorted_by_id.clone()
    }

    pub(crate) fn into_list(self) -> SessionList {
        self.sorted_by_id
    }

    /// Returns the newest session and the totals of all sessions, so that a snapshot restore can add cached results.
    pub(crate) fn newest_mut(&mut self) -> Option<(&mut Session, &mut SessionTotals)> {
        let (_, session) = self.sorted_by_id.last_mut()?;
        Some((Rc::make_mut(session), &mut self.totals))
    }

    pub(crate) fn highest_id(&self) -> Option<SessionId> {
        self.sorted_by_id.last().map(|&(id, _)| id)
    }

    /// Returns all open sessions, by id.
    pub(crate) fn summaries(&self) -> impl Iterator<Item = SessionSummary> {
        self.sorted_by_id.iter().map(|(_, session)| SessionSummary {
            id: session.id,
            last_use: session.last_use,
            lowest_sequence: session.window_start,
            result_count: session.results.iter().flatten().count() as u64,
        })
    }

    pub(crate) const fn len(&self) -> usize {
        self.sorted_by_id.len()
    }

    /// Returns about how many bytes the sessions take. It depends on content alone, so replicas agree.
    pub(crate) const fn memory_bytes(&self) -> u64 {
        let results = self.totals.result_window_len * RESULT_BYTES;
        self.sorted_by_id.len() as u64 * SESSION_OVERHEAD + results + self.totals.reply_bytes
    }

    /// Returns [`Self::memory_bytes`] minus the cached results of session `id`.
    pub(crate) fn bytes_excluding_session(&self, id: SessionId) -> u64 {
        self.memory_bytes()
            - self.index_of(id).map_or(0, |position| self.sorted_by_id[position].1.memory_bytes())
    }

    pub(crate) const fn content_hash(&self) -> u64 {
        self.totals.hash
    }

    pub(crate) fn recomputed_content_hash(&self) -> u64 {
        let hashes = self.sorted_by_id.iter().map(|(_, session)| session.recomputed_content_hash());
        hashes.fold(0, u64::wrapping_add)
    }

    pub(crate) fn has_owner(&self, id: SessionId) -> bool {
        self.index_of(id).is_some_and(|at| self.sorted_by_id[at].1.owner.is_some())
    }

    fn index_of(&self, id: SessionId) -> Option<usize> {
        self.sorted_by_id.binary_search_by_key(&id, |&(id, _)| id).ok()
    }

    /// Closes every session that was not used for longer than `SESSION_IDLE_MAX`.
    fn expire_idle(&mut self, now: WallTime) {
        let idle = |last_use: WallTime| now.0.saturating_sub(last_use.0) > SESSION_IDLE_MAX.0;
        if !idle(self.oldest_use) {
            return;
        }
        self.close_matching(|session| idle(session.last_use));
        self.oldest_use = self.sorted_by_id.iter().map(|(_, s)| s.last_use).min().unwrap_or(now);
    }

    fn close_matching(&mut self, is_over: impl Fn(&Session) -> bool) {
        for (_, session) in self.sorted_by_id.extract_if(.., |(_, session)| is_over(session)) {
            self.totals.subtract(&session);
        }
    }
}

#[cfg(test)]
mod tests;

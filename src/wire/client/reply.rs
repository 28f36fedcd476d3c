//! Replies: built by servers, read by clients.

use std::{mem, slice};

use sunstar_base::limits::{
    CLIENT_FRAME_BODY_MAX, FRAME_COMMANDS_MAX, FRAME_REPLIES_MAX, VALUE_MAX,
};
use sunstar_base::{GroupId, Index, NodeId, SessionId, Slot};

use super::{Answer, Outcome, Status};
use crate::WireError;
use crate::error::check_count;
use crate::flat::{Field, FlatTable, append_flat_frame};
use crate::frame::{Frame, FrameKind, HEADER_LEN};
use crate::generated::client as schema;
use crate::map::SlotRun;

/// The maximum total size of the values in one reply.
pub const REPLY_VALUES_MAX: usize =
    CLIENT_FRAME_BODY_MAX - FRAME_COMMANDS_MAX * size_of::<schema::Answer>() - DETAIL_MAX - 256;

/// The maximum length of a rejection's explanation; a longer one is truncated.
const DETAIL_MAX: usize = 1024;

const _: () = assert!(VALUE_MAX <= REPLY_VALUES_MAX, "any value fits a reply of its own");
const _: () = assert!(FRAME_REPLIES_MAX <= REPLY_VALUES_MAX, "a write's replies fit one frame");

/// The fields of a reply that concern the whole request frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyHead {
    /// The ID of the request.
    pub request: u64,
    /// The request's group.
    pub group: GroupId,
    /// The result of the whole frame.
    pub outcome: Outcome,
    /// The newly opened session, or zero.
    pub session: SessionId,
    /// The group's leader if the outcome is `NotLeader` and the leader is known, or else zero.
    pub leader: NodeId,
    /// The epoch of the sender's shard map.
    pub epoch: u64,
}

/// Collects answers and encodes them as one frame. It does not allocate when it is reused.
#[derive(Default)]
pub struct ReplyBuilder {
    /// The encoded answers; at most `FRAME_COMMANDS_MAX`.
    answers: Vec<EncodedAnswer>,
    /// The values read, one after another: at most `REPLY_VALUES_MAX` bytes.
    data: Vec<u8>,
    notes: Vec<u8>,
}

impl ReplyBuilder {
    /// A builder with no answers.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of answers.
    pub fn len(&self) -> usize {
        self.answers.len()
    }

    /// Whether there are no answers.
    pub fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }

    /// Adds the answer to the next read, with its value. A value that does not fit any more is
    /// left out and the answer says so: `Status::ReplyFull`, upon which clients read again.
    ///
    /// # Panics
    /// If there are more answers than a request can hold commands.
    pub fn push(&mut self, answer: Answer, value: Option<&[u8]>) {
        self.push_if_fits(Status::ReplyFull, answer, value);
    }

    /// Adds the answer to the next write, with its reply. If that does not fit any more, the answer is
    /// `Status::Forgotten`, an unknown outcome. `Status::ReplyFull` would ask for the command again.
    ///
    /// # Panics
    /// If there are more answers than a request can hold commands.
    #[inline]
    pub fn push_write(&mut self, answer: Answer, reply: Option<&[u8]>) {
        self.push_if_fits(Status::Forgotten, answer, reply);
    }

    #[inline]
    fn push_if_fits(&mut self, if_full: Status, answer: Answer, value: Option<&[u8]>) {
        assert!(self.answers.len() < FRAME_COMMANDS_MAX, "more answers than commands");
        let value = value.unwrap_or_default();
        if self.data.len() + value.len() > REPLY_VALUES_MAX {
            self.answers.push(Answer { status: if_full, ..answer }.to_schema(0).0);
            return;
        }
        self.answers.push(answer.to_schema(value.len()).0);
        self.data.extend_from_slice(value);
    }

    /// Returns the buffer for records of script activity ([`ReplyView::notes`]). They are dropped if they do not fit.
    pub const fn notes_mut(&mut self) -> &mut Vec<u8> {
        &mut self.notes
    }

    /// Returns the size in bytes of the answers and their values.
    pub fn size(&self) -> usize {
        size_of_val(&self.answers[..]) + self.data.len()
    }

    /// The status of the answer that was added last.
    pub fn last_status(&self) -> Option<Status> {
        self.answers.last().map(|&row| Status::from_number(schema::Answer(row).status()))
    }

    /// Replaces the numeric result of each answer that has this status by mapping it through `number`.
    #[inline]
    pub fn map_answer_numbers(&mut self, status: Status, number: impl Fn(i64) -> i64) {
        for row in &mut self.answers {
            let mut answer = schema::Answer(*row);
            if answer.status() == status.number() {
                answer.set_number(number(answer.number()));
                *row = answer.0;
            }
        }
    }

    /// Appends a `Reply` frame with the answers to `out`, and clears the builder.
    pub fn encode(&mut self, head: &ReplyHead, out: &mut Vec<u8>) {
        self.encode_with_detail(head, None, out);
    }

    /// Appends a `Reply` frame that rejects the whole request, with a human-readable `detail`. Drops any collected answers.
    pub fn encode_refusal(&mut self, head: &ReplyHead, detail: Option<&str>, out: &mut Vec<u8>) {
        self.clear();
        self.encode_with_detail(head, detail, out);
    }

    /// Replaces the answers with redirects, one for each of the sorted slot ranges in `runs`. Used when a group is out
    /// of space and rejects a whole request, to tell the client which slots other groups serve.
    pub fn set_redirects(&mut self, runs: &[SlotRun]) {
        self.clear();
        for &SlotRun { first, last, group } in runs {
            let (position, index) = (first.into(), Index(last.into()));
            let number = group.0.into();
            self.push(Answer { status: Status::WrongSlot, number, index, position }, None);
        }
    }

    /// Moves the answers into a reply for a client in this process, without encoding them.
    pub fn take_reply(&mut self, head: &ReplyHead) -> OwnedReply {
        OwnedReply {
            head: *head,
            answers: take_keeping_capacity(&mut self.answers),
            data: take_keeping_capacity(&mut self.data),
            notes: take_keeping_capacity(&mut self.notes),
        }
    }

    /// Removes all answers, and keeps the allocated capacity.
    pub fn clear(&mut self) {
        self.answers.clear();
        self.data.clear();
        self.notes.clear();
    }

    fn encode_with_detail(&mut self, head: &ReplyHead, detail: Option<&str>, out: &mut Vec<u8>) {
        let unless_empty = |is_empty, field| if is_empty { Field::Absent } else { field };
        let has_notes =
            !self.notes.is_empty() && self.data.len() + self.notes.len() <= REPLY_VALUES_MAX;
        let fields = [
            Field::U64(head.request),
            Field::U64(head.session.0),
            Field::U64(head.leader.0),
            Field::U64(head.epoch),
            Field::U32(head.group.0),
            Field::U8(head.outcome.number()),
            unless_empty(self.answers.is_empty(), Field::from_structs(&self.answers)),
            unless_empty(self.data.is_empty(), Field::from_bytes(&self.data)),
            detail
                .map_or(Field::Absent, |text| Field::from_bytes(truncate_detail(text).as_bytes())),
            unless_empty(!has_notes, Field::from_bytes(&self.notes)),
        ];
        let body_start = out.len() + HEADER_LEN;
        append_flat_frame(FrameKind::Reply, &fields, out);
        // Panic rather than send an oversized reply: the client would disconnect, retry, and get it again forever.
        let length = out.len() - body_start;
        assert!(length <= CLIENT_FRAME_BODY_MAX, "a reply of {length} bytes");
        self.clear();
    }
}

/// Takes the contents of `buffer`, and leaves a similar capacity so that the next reply needs no reallocation.
fn take_keeping_capacity<T>(buffer: &mut Vec<T>) -> Vec<T> {
    if buffer.is_empty() {
        return Vec::new();
    }
    mem::replace(buffer, Vec::with_capacity(buffer.capacity().min(2 * buffer.len())))
}

type EncodedAnswer = [u8; size_of::<schema::Answer>()];

/// Truncates `text` to `DETAIL_MAX` bytes, at a character boundary.
fn truncate_detail(text: &str) -> &str {
    &text[..text.floor_char_boundary(DETAIL_MAX)]
}

/// An unencoded reply for an in-process client, which owns the buffers of its [`ReplyBuilder`].
#[derive(Debug)]
pub struct OwnedReply {
    head: ReplyHead,
    answers: Vec<EncodedAnswer>,
    data: Vec<u8>,
    notes: Vec<u8>,
}

impl OwnedReply {
    /// Returns the view that [`parse_reply`] would give for the encoded reply, without `detail`.
    pub fn view(&self) -> ReplyView<'_> {
        let Self { head, answers, data, notes } = self;
        ReplyView { head: *head, detail: "", notes, answers, data }
    }

    /// Returns the concatenated values of all answers, like [`ReplyView::concatenated_values`].
    pub fn into_values(self) -> Vec<u8> {
        self.data
    }

    /// Returns the bytes of memory that the reply takes.
    pub fn size(&self) -> usize {
        size_of::<Self>()
            + self.answers.capacity() * size_of::<EncodedAnswer>()
            + self.data.capacity()
    }
}

/// A reply, read in place.
#[derive(Clone, Copy, Debug)]
pub struct ReplyView<'a> {
    /// The fields that concern the whole frame.
    pub head: ReplyHead,
    /// A human-readable reason if the frame was rejected, or else empty.
    pub detail: &'a str,
    /// The encoded records of what the frame's scripts did, for statistics, `MONITOR` and `ACL LOG` (`schema/scripts.md`).
    pub notes: &'a [u8],
    /// The encoded answers; at most `FRAME_COMMANDS_MAX`.
    answers: &'a [EncodedAnswer],
    /// The concatenated values of the answers.
    data: &'a [u8],
}

impl<'a> ReplyView<'a> {
    /// Returns the number of answers: one per command if the outcome is `Ok`.
    pub fn len(&self) -> usize {
        self.answers.len()
    }

    /// Whether there are no answers.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// If a group that is full has rejected the request, returns the group that its reply names for `slot`, if any.
    pub fn redirect_for(&self, slot: Slot) -> Option<GroupId> {
        let is_before = |row: &EncodedAnswer| schema::Answer(*row).index() < slot.number().into();
        let run = schema::Answer(*self.answers.get(self.answers.partition_point(is_before))?);
        let group = u32::try_from(run.number()).ok().map(GroupId);
        group.filter(|_| run.position() <= slot.number().into())
    }

    /// Copies the head and the answers.
    pub fn to_owned_reply(&self) -> OwnedReply {
        let (answers, data) = (self.answers.to_vec(), self.data.to_vec());
        OwnedReply { head: self.head, answers, data, notes: Vec::new() }
    }

    /// The values of all answers, one after another.
    pub const fn concatenated_values(&self) -> &'a [u8] {
        self.data
    }

    /// The answers in the commands' order, each with the value it read or nothing.
    pub fn answers(&self) -> AnswerIter<'a> {
        AnswerIter { remaining_answers: self.answers.iter(), data: self.data }
    }
}

/// A reply's answers with the values read.
#[derive(Clone, Debug)]
pub struct AnswerIter<'a> {
    /// The remaining answers.
    remaining_answers: slice::Iter<'a, EncodedAnswer>,
    /// The concatenated values of the remaining answers.
    data: &'a [u8],
}

impl<'a> Iterator for AnswerIter<'a> {
    type Item = (Answer, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let row = schema::Answer(*self.remaining_answers.next()?);
        let (value, rest) = self.data.split_at(row.value_length() as usize);
        self.data = rest;
        Some((Answer::from_schema(&row), value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining_answers.len(), Some(self.remaining_answers.len()))
    }
}

impl ExactSizeIterator for AnswerIter<'_> {}

/// Reads a server's reply.
///
/// # Errors
/// If the frame is no reply, or breaks the schema or a limit.
pub fn parse_reply<'a>(frame: &Frame<'a>) -> Result<ReplyView<'a>, WireError> {
    let reply = FlatTable::root(frame.body_if_kind_matches(FrameKind::Reply)?)?;
    let answers = reply.vector(schema::Reply::VT_ANSWERS)?.unwrap_or_default();
    let data = reply.vector::<1>(schema::Reply::VT_DATA)?.unwrap_or_default().as_flattened();
    check_answer_lengths(answers, data)?;
    let detail = reply.vector::<1>(schema::Reply::VT_DETAIL)?.unwrap_or_default().as_flattened();
    let detail =
        str::from_utf8(detail).map_err(|error| WireError::Malformed(error.to_string().into()))?;
    Ok(ReplyView {
        head: ReplyHead {
            request: reply.u64(schema::Reply::VT_REQUEST)?,
            group: GroupId(reply.u32(schema::Reply::VT_GROUP)?),
            outcome: Outcome::from_number(reply.u8(schema::Reply::VT_OUTCOME)?),
            session: SessionId(reply.u64(schema::Reply::VT_SESSION)?),
            leader: NodeId(reply.u64(schema::Reply::VT_LEADER)?),
            epoch: reply.u64(schema::Reply::VT_EPOCH)?,
        },
        detail,
        notes: reply.vector::<1>(schema::Reply::VT_NOTES)?.unwrap_or_default().as_flattened(),
        answers,
        data,
    })
}

fn check_answer_lengths(answers: &[EncodedAnswer], data: &[u8]) -> Result<(), WireError> {
    check_count("answers", answers.len(), FRAME_COMMANDS_MAX)?;
    let lengths = answers.iter().map(|&row| schema::Answer(row).value_length() as usize);
    let (claimed, present) = (lengths.sum(), data.len());
    if claimed == present { Ok(()) } else { Err(WireError::DataLength { claimed, present }) }
}

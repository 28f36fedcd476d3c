//! What follows a stream's entries: its counters and its consumer groups. Later encodings add what is in brackets.
//!
//! ```text
//! [19: first ID  highest deleted ID  entries added]   group*   [26: producers]
//! group:     name  last ID  [19: entries read]  (ID  date  count)*  consumer*  [27: released ID*]
//! consumer:  name  seen  [21: active]  ID*
//! ```

use std::collections::BTreeSet;
use std::io::Read;

use sunstar_meter as meter;

use crate::input::Input;
use crate::output::{Output, push_length, push_number, push_string};
use crate::value::Field::{self, Bytes, Lengths, Repeated, Text};
use crate::value::skip;
use crate::{Error, StreamId};

/// The codes of the encodings of Redis 5, 7.0, 7.2, 8.6 and 8.8.
pub(crate) const PLAIN: u8 = 15;
const WITH_COUNTERS: u8 = 19;
pub(crate) const WITH_ACTIVITY: u8 = 21;
const WITH_PRODUCERS: u8 = 26;
pub(crate) const WITH_RELEASES: u8 = 27;

/// Stands for a count or a date that is not known.
const UNKNOWN: u64 = u64::MAX;

/// Instructions to read or write a pending entry.
const PENDING_WORK: u64 = 10;

const INVALID: Error = Error::Invalid("consumer group");
const DATE: Field = Bytes(8);
const ID: Field = Bytes(16);
const PENDING: Field = Repeated(&[ID, DATE, Lengths(1)]);
const CONSUMERS: Field = Repeated(&[Text, DATE, Repeated(&[ID])]);
const ACTIVE_CONSUMERS: Field = Repeated(&[Text, DATE, DATE, Repeated(&[ID])]);
/// What `XADD … IDMP` remembers for some seconds: two settings, each producer's recent IDs, and two counters.
const PRODUCERS: &[Field] =
    &[Lengths(2), Repeated(&[Text, Repeated(&[Text, Lengths(2)])]), Lengths(2)];
/// The same with Redis' default settings and no producer.
const NO_PRODUCERS: [u64; 5] = [100, 100, 0, 0, 0];

/// All of a stream besides its entries and its last ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamState {
    /// The highest ID that `XDEL` has removed.
    pub deleted: StreamId,
    /// How many entries were deleted or trimmed.
    pub removed: u64,
    /// Their names differ.
    pub groups: Vec<ConsumerGroup>,
}

/// A consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// Its name.
    pub name: Vec<u8>,
    /// Higher IDs are new to it.
    pub last: StreamId,
    /// How many entries were ever added up to `last`, if that is known.
    pub entries_read: Option<u64>,
    /// Their names differ.
    pub consumers: Vec<Consumer>,
    /// Their IDs ascend.
    pub pending: Vec<PendingEntry>,
    /// Those without an owner, in the order in which `XNACK` has released them.
    pub released: Vec<StreamId>,
}

/// A consumer. Dates are in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    /// Its name.
    pub name: Vec<u8>,
    /// When it last asked for entries.
    pub seen_ms: u64,
    /// When it last got some.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered, and not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingEntry {
    /// The entry itself may be gone.
    pub id: StreamId,
    /// A position among the group's consumers.
    pub owner: Option<usize>,
    /// The date of its last delivery, in milliseconds.
    pub time_ms: u64,
    /// How many deliveries there were.
    pub count: u64,
}

impl StreamState {
    pub(crate) const EMPTY: Self = Self { deleted: StreamId::ZERO, removed: 0, groups: Vec::new() };

    /// Bytes that its groups take in memory.
    pub(crate) fn size(&self) -> usize {
        let of_group = |it: &ConsumerGroup| {
            let consumers: usize =
                it.consumers.iter().map(|it| size_of_val(it) + it.name.len()).sum();
            size_of_val(it) + it.name.len() + consumers + size_of_val(it.pending.as_slice())
        };
        self.groups.iter().map(of_group).sum()
    }

    /// The oldest encoding that is written and holds all of it.
    pub(crate) fn code(&self) -> u8 {
        match self.groups.iter().any(|it| !it.released.is_empty()) {
            true => WITH_RELEASES,
            false if *self == Self::EMPTY => PLAIN,
            false => WITH_ACTIVITY,
        }
    }
}

impl ConsumerGroup {
    /// Bytes in the name of a group or a consumer, at most.
    pub const NAME_MAX: usize = 64 << 10;
}

/// Reads the state of a stream of `length` entries. `None` if a name is too long, or it needs more than `room` bytes.
pub(crate) fn read(
    input: &mut Input<impl Read>,
    code: u8,
    length: u64,
    room: usize,
) -> Result<Option<StreamState>, Error> {
    let mut state = StreamState::EMPTY;
    if code >= WITH_COUNTERS {
        skip(input, &[Lengths(2)])?;
        state.deleted = StreamId::new(input.length()?, input.length()?);
        state.removed = input.length()?.saturating_sub(length);
    }
    let mut decoder = Decoder { input, code, room: Some(room) };
    state.groups = decoder.list(Decoder::group)?;
    let fits = decoder.room.is_some();
    skip(input, if code >= WITH_PRODUCERS { PRODUCERS } else { &[] })?;
    if fits && !are_distinct(state.groups.iter().map(|it| &it.name)) {
        return Err(INVALID);
    }
    Ok(fits.then_some(state))
}

/// Skips the groups, the counters that serve them and the producers, and returns how many groups there are.
pub(crate) fn skip_all(input: &mut Input<impl Read>, code: u8) -> Result<u64, Error> {
    let (counters, group): (_, &[Field]) = match code {
        PLAIN => (0, &[Text, Lengths(2), PENDING, CONSUMERS]),
        WITH_COUNTERS => (5, &[Text, Lengths(3), PENDING, CONSUMERS]),
        WITH_ACTIVITY | WITH_PRODUCERS => (5, &[Text, Lengths(3), PENDING, ACTIVE_CONSUMERS]),
        // With the entries that `XNACK` has released.
        _ => (5, &[Text, Lengths(3), PENDING, ACTIVE_CONSUMERS, Repeated(&[ID])]),
    };
    skip(input, &[Lengths(counters)])?;
    let groups = input.length()?;
    (0..groups).try_for_each(|_| skip(input, group))?;
    skip(input, if code >= WITH_PRODUCERS { PRODUCERS } else { &[] })?;
    Ok(groups)
}

struct Decoder<'a, R> {
    input: &'a mut Input<R>,
    code: u8,
    /// Bytes that may still be kept. Without any, the rest is read and dropped.
    room: Option<usize>,
}

impl<R: Read> Decoder<'_, R> {
    fn group(&mut self) -> Result<ConsumerGroup, Error> {
        let (name, last) =
            (self.name()?, StreamId::new(self.input.length()?, self.input.length()?));
        let entries_read =
            if self.code >= WITH_COUNTERS { known(self.input.length()?) } else { None };
        let pending = self.list(|it| {
            Ok(PendingEntry {
                id: it.id()?,
                owner: None,
                time_ms: it.date()?,
                count: it.input.length()?,
            })
        })?;
        let (consumers, owned): (_, Vec<_>) = self.list(Self::consumer)?.into_iter().unzip();
        let released = if self.code >= WITH_RELEASES { self.list(Self::id)? } else { Vec::new() };
        let mut group = ConsumerGroup { name, last, entries_read, consumers, pending, released };
        if self.room.is_some() {
            assign(&mut group, &owned).ok_or(INVALID)?;
        }
        Ok(group)
    }

    fn consumer(&mut self) -> Result<(Consumer, Vec<StreamId>), Error> {
        let (name, seen_ms) = (self.name()?, self.date()?);
        let active_ms = known(if self.code >= WITH_ACTIVITY { self.date()? } else { seen_ms });
        Ok((Consumer { name, seen_ms, active_ms }, self.list(Self::id)?))
    }

    /// Every item takes at least a byte, so a damaged count ends with the input.
    fn list<T>(&mut self, read: fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut items = Vec::new();
        for _ in 0..self.input.length()? {
            meter::charge(PENDING_WORK);
            let item = read(self)?;
            self.room = self.room.and_then(|room| room.checked_sub(size_of::<T>()));
            items.extend(self.room.map(|_| item));
        }
        Ok(items)
    }

    fn name(&mut self) -> Result<Vec<u8>, Error> {
        let name = self.input.string_within(self.room.map_or(0, |_| ConsumerGroup::NAME_MAX))?;
        self.room = self.room.and_then(|room| room.checked_sub(name.as_ref()?.len()));
        Ok(name.unwrap_or_default())
    }

    fn id(&mut self) -> Result<StreamId, Error> {
        self.input.array().map(u128::from_be_bytes).map(StreamId)
    }

    fn date(&mut self) -> Result<u64, Error> {
        self.input.array().map(u64::from_le_bytes)
    }
}

/// Gives the pending entries their owners. `None` unless each is listed once: with a consumer, or as released.
fn assign(group: &mut ConsumerGroup, owned: &[Vec<StreamId>]) -> Option<()> {
    let mut is_listed = vec![false; group.pending.len()];
    let lists = owned.iter().enumerate().map(|(owner, ids)| (Some(owner), ids));
    for (owner, ids) in lists.chain([(None, &group.released)]) {
        for id in ids {
            meter::charge(PENDING_WORK);
            let at = group
                .pending
                .binary_search_by_key(id, |it| it.id)
                .ok()
                .filter(|&at| !is_listed[at])?;
            (is_listed[at], group.pending[at].owner) = (true, owner);
        }
    }
    let is_sorted = group.pending.is_sorted_by(|one, next| one.id < next.id);
    let names = group.consumers.iter().map(|it| &it.name);
    (is_sorted && !is_listed.contains(&false) && are_distinct(names)).then_some(())
}

fn are_distinct<'a>(mut names: impl Iterator<Item = &'a Vec<u8>>) -> bool {
    let mut seen = BTreeSet::new();
    names.all(|name| {
        meter::pace(20);
        seen.insert(name)
    })
}

fn known(number: u64) -> Option<u64> {
    (number != UNKNOWN).then_some(number)
}

/// Writes the state of a stream of `length` entries that begins at `first`. [`PLAIN`] is for streams without groups.
pub(crate) fn write(
    state: &StreamState,
    code: u8,
    length: u64,
    first: StreamId,
    out: &mut impl Output,
) {
    if code >= WITH_COUNTERS {
        push_numbers(out, [first.parts(), state.deleted.parts()].as_flattened());
        push_number(out, state.removed.saturating_add(length));
    }
    push_length(out, state.groups.len());
    for group in &state.groups {
        write_group(group, code, out);
    }
    if code >= WITH_PRODUCERS {
        push_numbers(out, &NO_PRODUCERS);
    }
}

/// An encoding without releases needs an owner for each entry, so those go to the consumer with the empty name.
fn write_group(group: &ConsumerGroup, code: u8, out: &mut impl Output) {
    push_string(out, &group.name);
    push_numbers(out, &group.last.parts());
    push_number(out, group.entries_read.unwrap_or(UNKNOWN));
    let nameless = Consumer::default();
    let mut consumers: Vec<_> = group.consumers.iter().map(|it| (it, Vec::new())).collect();
    let heir = (code < WITH_RELEASES && !group.released.is_empty()).then(|| {
        group.consumers.iter().position(|it| it.name.is_empty()).unwrap_or_else(|| {
            consumers.push((&nameless, Vec::new()));
            consumers.len() - 1
        })
    });
    push_length(out, group.pending.len());
    for entry in &group.pending {
        meter::charge(PENDING_WORK);
        out.buffer().extend(entry.id.to_bytes());
        out.buffer().extend(entry.time_ms.to_le_bytes());
        push_number(out, entry.count);
        if let Some(owner) = entry.owner.or(heir) {
            consumers[owner].1.push(entry.id);
        }
    }
    push_length(out, consumers.len());
    for (consumer, owned) in consumers {
        push_string(out, &consumer.name);
        out.buffer().extend(consumer.seen_ms.to_le_bytes());
        out.buffer().extend(consumer.active_ms.unwrap_or(UNKNOWN).to_le_bytes());
        push_ids(out, &owned);
    }
    if code >= WITH_RELEASES {
        push_ids(out, &group.released);
    }
}

fn push_ids(out: &mut impl Output, ids: &[StreamId]) {
    push_length(out, ids.len());
    for id in ids {
        meter::charge(1);
        out.buffer().extend(id.to_bytes());
    }
}

fn push_numbers(out: &mut impl Output, numbers: &[u64]) {
    for &number in numbers {
        push_number(out, number);
    }
}

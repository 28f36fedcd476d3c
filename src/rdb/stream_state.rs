//! A stream's counters and consumer groups, which follow its entries. Later encodings add the parts in brackets.
//!
//! ```text
//! [19: first ID  highest deleted ID  entries added]   group*   [26: producers]
//! group:     name  last ID  [19: entries read]  (ID  date  count)*  consumer*  [27: released ID*]
//! consumer:  name  seen  [21: active]  ID*
//! ```

use std::collections::BTreeSet;
use std::io::BufRead;

use sunstar_meter as meter;

use crate::input::Input;
use crate::output::{ByteSink, push_length, push_length_u64, push_string};
use crate::value::LayoutField::{self, FixedLengthBytes, Lengths, Repeated, Text};
use crate::value::skip_fields;
use crate::{Error, StreamId};

/// The RDB type codes of the stream encodings of Redis 5, 7.0, 7.2, 8.6 and 8.8.
pub(crate) const STREAM_V1: u8 = 15;
const STREAM_V2: u8 = 19;
pub(crate) const STREAM_V3: u8 = 21;
const STREAM_V4: u8 = 26;
pub(crate) const STREAM_V5: u8 = 27;

/// The sentinel value for an unknown count or timestamp.
const UNKNOWN_NUMBER: u64 = u64::MAX;

/// The metered cost, in instructions, of reading or writing a pending entry.
const PENDING_ENTRY_CPU_COST: u64 = 10;

const INVALID_GROUP: Error = Error::Invalid("consumer group");
const TIMESTAMP_LAYOUT: LayoutField = FixedLengthBytes(8);
const ID_LAYOUT: LayoutField = FixedLengthBytes(16);
const PENDING_ENTRIES_LAYOUT: LayoutField = Repeated(&[ID_LAYOUT, TIMESTAMP_LAYOUT, Lengths(1)]);
const CONSUMERS_LAYOUT: LayoutField = Repeated(&[Text, TIMESTAMP_LAYOUT, Repeated(&[ID_LAYOUT])]);
const CONSUMERS_V3_LAYOUT: LayoutField =
    Repeated(&[Text, TIMESTAMP_LAYOUT, TIMESTAMP_LAYOUT, Repeated(&[ID_LAYOUT])]);
/// The layout of the idempotency state of `XADD … IDMP`: two settings, each producer's recent IDs, and two counters.
const IDEMPOTENCY_STATE_LAYOUT: &[LayoutField] =
    &[Lengths(2), Repeated(&[Text, Repeated(&[Text, Lengths(2)])]), Lengths(2)];
/// A stream's state for deduplicating `XADD`s, with Redis' default settings and no producers.
const EMPTY_IDEMPOTENCY_STATE: [u64; 5] = [100, 100, 0, 0, 0];

/// A stream's counters and consumer groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamState {
    /// The highest ID that `XDEL` has removed.
    pub max_deleted_id: StreamId,
    /// How many entries were deleted or trimmed.
    pub removed_count: u64,
    /// The consumer groups, with distinct names.
    pub groups: Vec<ConsumerGroup>,
}

/// A consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// The group's name.
    pub name: Vec<u8>,
    /// The ID of the last entry that was delivered to the group.
    pub last_id: StreamId,
    /// How many entries were ever added up to `last_id`, if that is known.
    pub entries_read: Option<u64>,
    /// The group's consumers, with distinct names.
    pub consumers: Vec<Consumer>,
    /// The pending entries, by ascending ID.
    pub pending: Vec<PendingEntry>,
    /// The IDs of the pending entries without an owner, in the order in which `XNACK` released them.
    pub unowned_pending: Vec<StreamId>,
}

/// A consumer in a stream's consumer group. Timestamps are in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    /// The consumer's name.
    pub name: Vec<u8>,
    /// When the consumer last requested entries.
    pub seen_ms: u64,
    /// When the consumer last received entries.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered, and not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingEntry {
    /// The entry's ID. The entry itself may have been deleted.
    pub id: StreamId,
    /// The index of the owning consumer in the group's `consumers`.
    pub owner: Option<usize>,
    /// The time of the entry's last delivery, in milliseconds.
    pub delivered_ms: u64,
    /// The number of times that the entry was delivered.
    pub deliveries: u64,
}

impl StreamState {
    pub(crate) const EMPTY: Self =
        Self { max_deleted_id: StreamId::ZERO, removed_count: 0, groups: Vec::new() };

    pub(crate) fn memory_bytes(&self) -> usize {
        let group_bytes = |it: &ConsumerGroup| {
            let consumers: usize =
                it.consumers.iter().map(|it| size_of_val(it) + it.name.len()).sum();
            size_of_val(it) + it.name.len() + consumers + size_of_val(it.pending.as_slice())
        };
        self.groups.iter().map(group_bytes).sum()
    }

    /// Returns the type code of the oldest writable encoding that can represent this state.
    pub(crate) fn type_code(&self) -> u8 {
        match self.groups.iter().any(|it| !it.unowned_pending.is_empty()) {
            true => STREAM_V5,
            false if *self == Self::EMPTY => STREAM_V1,
            false => STREAM_V3,
        }
    }
}

impl ConsumerGroup {
    /// The maximum length of a group's or consumer's name.
    pub const NAME_MAX: usize = 64 << 10;
}

/// Reads the state of a stream of `length` entries. `None` if a name is too long or the state exceeds `bytes_max`.
pub(crate) fn read_stream_state(
    input: &mut Input<impl BufRead>,
    type_code: u8,
    length: u64,
    bytes_max: usize,
) -> Result<Option<StreamState>, Error> {
    let mut state = StreamState::EMPTY;
    if type_code >= STREAM_V2 {
        skip_fields(input, &[Lengths(2)])?;
        state.max_deleted_id = StreamId::new(input.read_len()?, input.read_len()?);
        state.removed_count = input.read_len()?.saturating_sub(length);
    }
    let mut decoder = Decoder { input, type_code, remaining_memory_bytes: Some(bytes_max) };
    state.groups = decoder.read_list(Decoder::read_group)?;
    let fits = decoder.remaining_memory_bytes.is_some();
    skip_fields(input, if type_code >= STREAM_V4 { IDEMPOTENCY_STATE_LAYOUT } else { &[] })?;
    if fits && !are_distinct(state.groups.iter().map(|it| &it.name)) {
        return Err(INVALID_GROUP);
    }
    Ok(fits.then_some(state))
}

/// Skips a stream's consumer groups, counters and idempotent producers. Returns the number of consumer groups.
pub(crate) fn skip_stream_state(input: &mut Input<impl BufRead>, code: u8) -> Result<u64, Error> {
    const ID_LIST: LayoutField = Repeated(&[ID_LAYOUT]);
    let counters = if code == STREAM_V1 { 0 } else { 5 };
    let group: &[LayoutField] = match code {
        STREAM_V1 => &[Text, Lengths(2), PENDING_ENTRIES_LAYOUT, CONSUMERS_LAYOUT],
        STREAM_V2 => &[Text, Lengths(3), PENDING_ENTRIES_LAYOUT, CONSUMERS_LAYOUT],
        STREAM_V3 | STREAM_V4 => &[Text, Lengths(3), PENDING_ENTRIES_LAYOUT, CONSUMERS_V3_LAYOUT],
        // The newest encoding also lists the entries that `XNACK` has released.
        _ => &[Text, Lengths(3), PENDING_ENTRIES_LAYOUT, CONSUMERS_V3_LAYOUT, ID_LIST],
    };
    skip_fields(input, &[Lengths(counters)])?;
    let groups = input.read_len()?;
    (0..groups).try_for_each(|_| skip_fields(input, group))?;
    skip_fields(input, if code >= STREAM_V4 { IDEMPOTENCY_STATE_LAYOUT } else { &[] })?;
    Ok(groups)
}

struct Decoder<'a, R> {
    input: &'a mut Input<R>,
    type_code: u8,
    /// The remaining memory limit in bytes; `None` once it is exceeded, after which the rest is read and discarded.
    remaining_memory_bytes: Option<usize>,
}

impl<R: BufRead> Decoder<'_, R> {
    fn read_group(&mut self) -> Result<ConsumerGroup, Error> {
        let (name, last_id) =
            (self.read_name()?, StreamId::new(self.input.read_len()?, self.input.read_len()?));
        let has_counter = self.type_code >= STREAM_V2;
        let entries_read = if has_counter { none_if_unknown(self.input.read_len()?) } else { None };
        let pending = self.read_list(|it| {
            Ok(PendingEntry {
                id: it.read_id()?,
                owner: None,
                delivered_ms: it.read_timestamp()?,
                deliveries: it.input.read_len()?,
            })
        })?;
        let (consumers, owned): (_, Vec<_>) =
            self.read_list(Self::read_consumer)?.into_iter().unzip();
        let unowned_pending =
            if self.type_code >= STREAM_V5 { self.read_list(Self::read_id)? } else { Vec::new() };
        let mut group =
            ConsumerGroup { name, last_id, entries_read, consumers, pending, unowned_pending };
        if self.remaining_memory_bytes.is_some() {
            assign_pending_to_consumers(&mut group, &owned).ok_or(INVALID_GROUP)?;
        }
        Ok(group)
    }

    fn read_consumer(&mut self) -> Result<(Consumer, Vec<StreamId>), Error> {
        let (name, seen_ms) = (self.read_name()?, self.read_timestamp()?);
        let active_ms = if self.type_code >= STREAM_V3 { self.read_timestamp()? } else { seen_ms };
        let active_ms = none_if_unknown(active_ms);
        Ok((Consumer { name, seen_ms, active_ms }, self.read_list(Self::read_id)?))
    }

    /// Reads a counted list. Every item takes at least a byte, so a corrupt count fails at the end of the input.
    fn read_list<T>(&mut self, read: fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut items = Vec::new();
        for _ in 0..self.input.read_len()? {
            meter::charge(PENDING_ENTRY_CPU_COST);
            let item = read(self)?;
            self.remaining_memory_bytes =
                self.remaining_memory_bytes.and_then(|free| free.checked_sub(size_of::<T>()));
            items.extend(self.remaining_memory_bytes.map(|_| item));
        }
        Ok(items)
    }

    fn read_name(&mut self) -> Result<Vec<u8>, Error> {
        let bytes_max = self.remaining_memory_bytes.map_or(0, |_| ConsumerGroup::NAME_MAX);
        let name = self.input.read_string_up_to(bytes_max)?;
        self.remaining_memory_bytes =
            self.remaining_memory_bytes.and_then(|free| free.checked_sub(name.as_ref()?.len()));
        Ok(name.unwrap_or_default())
    }

    fn read_id(&mut self) -> Result<StreamId, Error> {
        self.input.read_array().map(u128::from_be_bytes).map(StreamId)
    }

    fn read_timestamp(&mut self) -> Result<u64, Error> {
        self.input.read_array().map(u64::from_le_bytes)
    }
}

/// Sets each pending entry's owner. Returns `None` unless each is listed exactly once, under a consumer or as unowned.
fn assign_pending_to_consumers(group: &mut ConsumerGroup, owned: &[Vec<StreamId>]) -> Option<()> {
    let mut is_listed = vec![false; group.pending.len()];
    let lists = owned.iter().enumerate().map(|(owner, ids)| (Some(owner), ids));
    for (owner, ids) in lists.chain([(None, &group.unowned_pending)]) {
        for id in ids {
            meter::charge(PENDING_ENTRY_CPU_COST);
            let found = group.pending.binary_search_by_key(id, |it| it.id);
            let at = found.ok().filter(|&at| !is_listed[at])?;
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
        meter::tick(20);
        seen.insert(name)
    })
}

fn none_if_unknown(number: u64) -> Option<u64> {
    (number != UNKNOWN_NUMBER).then_some(number)
}

/// Writes the state of a stream of `length` entries that begins at `first`. [`STREAM_V1`] is for streams without groups.
pub(crate) fn write_stream_state(
    state: &StreamState,
    code: u8,
    length: u64,
    first: StreamId,
    out: &mut impl ByteSink,
) {
    if code >= STREAM_V2 {
        push_numbers(out, [first.parts(), state.max_deleted_id.parts()].as_flattened());
        push_length_u64(out, state.removed_count.saturating_add(length));
    }
    push_length(out, state.groups.len());
    for group in &state.groups {
        write_group(group, code, out);
    }
    if code >= STREAM_V4 {
        push_numbers(out, &EMPTY_IDEMPOTENCY_STATE);
    }
}

/// Writes a consumer group. Older encodings need an owner for each entry, so released ones go to a consumer with no name.
fn write_group(group: &ConsumerGroup, code: u8, out: &mut impl ByteSink) {
    push_string(out, &group.name);
    push_numbers(out, &group.last_id.parts());
    push_length_u64(out, group.entries_read.unwrap_or(UNKNOWN_NUMBER));
    let nameless = Consumer::default();
    let mut consumers: Vec<_> = group.consumers.iter().map(|it| (it, Vec::new())).collect();
    let fallback_owner = (code < STREAM_V5 && !group.unowned_pending.is_empty()).then(|| {
        group.consumers.iter().position(|it| it.name.is_empty()).unwrap_or_else(|| {
            consumers.push((&nameless, Vec::new()));
            consumers.len() - 1
        })
    });
    push_length(out, group.pending.len());
    for entry in &group.pending {
        meter::charge(PENDING_ENTRY_CPU_COST);
        out.buffer().extend(entry.id.to_bytes());
        out.buffer().extend(entry.delivered_ms.to_le_bytes());
        push_length_u64(out, entry.deliveries);
        if let Some(owner) = entry.owner.or(fallback_owner) {
            consumers[owner].1.push(entry.id);
        }
    }
    push_length(out, consumers.len());
    for (consumer, owned) in consumers {
        push_string(out, &consumer.name);
        out.buffer().extend(consumer.seen_ms.to_le_bytes());
        out.buffer().extend(consumer.active_ms.unwrap_or(UNKNOWN_NUMBER).to_le_bytes());
        push_ids(out, &owned);
    }
    if code >= STREAM_V5 {
        push_ids(out, &group.unowned_pending);
    }
}

fn push_ids(out: &mut impl ByteSink, ids: &[StreamId]) {
    push_length(out, ids.len());
    for id in ids {
        meter::charge(1);
        out.buffer().extend(id.to_bytes());
    }
}

fn push_numbers(out: &mut impl ByteSink, numbers: &[u64]) {
    for &number in numbers {
        push_length_u64(out, number);
    }
}

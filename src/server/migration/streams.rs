//! The commands that rebuild a stream which is too large for one `RESTORE`.
//!
//! ```text
//! RESTORE the groups and consumers ─▶ XADD ─▶ XCLAIM and XNACK, forced ─▶ remove the placeholders ─▶ XSETID
//! ```
//!
//! An ID can be pending after its entry is gone, but only an existing entry can be claimed. So each such ID gets a
//! temporary placeholder entry.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::iter;

use sunstar_base::call::{call_of, push_argument};
use sunstar_rdb::{Collection, ConsumerGroup, PendingEntry, StreamId, StreamState, Type, payload};

const IDS_PER_COMMAND: usize = 1_000;

/// Returns the commands that fill a stream after `empty_stream_command` has created it, in order.
pub(super) fn stream_fill_commands<'a>(
    key: &'a [u8],
    stream: &'a Collection,
) -> impl Iterator<Item = Vec<u8>> {
    let command = move |name: &str, words: &str| {
        [call_of([name.as_bytes(), key]), call_of(words.split(' '))].concat()
    };
    let (state, length) = (stream.stream_state(), stream_entries(stream).len() as u64);
    let last = stream.elements().next().map_or(StreamId::ZERO, |it| StreamId::from_bytes(it[1]));
    let first = stream_entries(stream).next().map_or(StreamId::MAX, |it| it.0);
    let placeholders = deleted_pending_entry_ids(stream);
    // Remove leading placeholder entries by `XTRIM`, because `XDEL` leaves stream state that `XSETID` cannot reset.
    let mut cleanup: Vec<_> =
        placeholders.range(first..).map(|id| command("XDEL", &id.to_string())).collect();
    let (added, deleted) = (state.removed_count.saturating_add(length), state.max_deleted_id);
    cleanup.push(command("XTRIM", &format!("MAXLEN {length}")));
    cleanup.push(command("XSETID", &format!("{last} ENTRIESADDED {added} MAXDELETEDID {deleted}")));
    let (mut real, mut placeholders) =
        (stream_entries(stream).peekable(), placeholders.into_iter().peekable());
    let (head, mut id_text) = (call_of([b"XADD", key]), String::new());
    let additions = iter::from_fn(move || {
        match placeholders.next_if(|&id| real.peek().is_none_or(|it| id < it.0)) {
            Some(id) => Some(command("XADD", &format!("{id} stand in"))),
            None => real.next().map(|(id, fields)| {
                id_text.clear();
                write!(id_text, "{id}").expect("a string takes it");
                let mut call = Vec::with_capacity(head.len() + 4 + id_text.len() + fields.len());
                call.extend_from_slice(&head);
                push_argument(&mut call, id_text.as_bytes());
                call.extend_from_slice(fields);
                call
            }),
        }
    });
    let claims = state.groups.iter().flat_map(move |group| xclaim_commands(key, group));
    additions.chain(claims).chain(cleanup)
}

fn stream_entries(stream: &Collection) -> impl ExactSizeIterator<Item = (StreamId, &[u8])> {
    stream.elements().skip(1).map(|[id, fields]| (StreamId::from_bytes(id), fields))
}

fn deleted_pending_entry_ids(stream: &Collection) -> BTreeSet<StreamId> {
    let ids: Vec<_> = stream_entries(stream).map(|it| it.0).collect();
    let pending = stream.stream_state().groups.iter().flat_map(|group| &group.pending);
    pending.map(|it| it.id).filter(|id| ids.binary_search(id).is_err()).collect()
}

/// Returns a `RESTORE` that creates an empty stream with its consumer groups and consumers.
pub(super) fn empty_stream_command(key: &[u8], state: &StreamState) -> Vec<u8> {
    let bare = |it: &ConsumerGroup| ConsumerGroup {
        name: it.name.clone(),
        consumers: it.consumers.clone(),
        pending: Vec::new(),
        unowned_pending: Vec::new(),
        ..*it
    };
    let mut stream = Collection::new(Type::Stream);
    stream.push(&StreamId::ZERO.to_bytes(), &StreamId::ZERO.to_bytes());
    let groups = state.groups.iter().map(bare).collect();
    stream.set_stream_state(StreamState { groups, ..StreamState::default() });
    call_of([&b"RESTORE"[..], key, b"0", &payload::dump_collection(&stream)])
}

fn xclaim_commands<'a>(key: &'a [u8], group: &'a ConsumerGroup) -> impl Iterator<Item = Vec<u8>> {
    let runs = group.pending.chunk_by(|one, next| *one == PendingEntry { id: one.id, ..*next });
    let owned = runs.flat_map(|run| run.chunks(IDS_PER_COMMAND)).filter_map(move |run| {
        let PendingEntry { owner, delivered_ms, deliveries, .. } = run[0];
        let head = call_of([&b"XCLAIM"[..], key, &group.name, &group.consumers[owner?].name, b"0"]);
        let options = format!("TIME {delivered_ms} RETRYCOUNT {deliveries} FORCE JUSTID");
        let ids = call_of(run.iter().map(|it| it.id.to_string()));
        Some([head, ids, call_of(options.split(' '))].concat())
    });
    let released = group.unowned_pending.iter().filter_map(move |id| {
        let deliveries =
            group.pending[group.pending.binary_search_by_key(id, |it| it.id).ok()?].deliveries;
        let rest = format!("FAIL IDS 1 {id} RETRYCOUNT {deliveries} FORCE");
        Some([call_of([&b"XNACK"[..], key, &group.name]), call_of(rest.split(' '))].concat())
    });
    owned.chain(released)
}

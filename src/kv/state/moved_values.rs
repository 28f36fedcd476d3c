//! The values that transactions have brought from other groups, decoded. They are not replicated.
//!
//! A transaction's writes run when it is prepared, and again when it commits. Building a collection is the dearest part
//! of that, so it is done once.

use sunstar_base::ReplayRules;
use sunstar_meter as meter;
use sunstar_store::table::Entry;

/// The most values, and encoded bytes, that are kept. The next commit or abort frees them, so they go uncounted.
const VALUES_MAX: usize = 64;
const BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct MovedValues {
    values: Vec<MovedValue>,
    bytes: usize,
}

struct MovedValue {
    /// All that decoding depends on: the rules, the flags of the format, and the encoded value.
    source: (ReplayRules, u8, Box<[u8]>),
    entry: Entry,
    /// What decoding has charged. It is charged again, since another replica may not have kept the value.
    work: u64,
}

impl MovedValues {
    /// Has the result and the charge of [`Entry::from_untrusted_part`].
    pub(crate) fn decode(&mut self, rules: ReplayRules, flags: u8, part: &[u8]) -> Option<Entry> {
        let is_same =
            |it: &&MovedValue| (it.source.0, it.source.1, &*it.source.2) == (rules, flags, part);
        if let Some(known) = self.values.iter().find(is_same) {
            meter::charge(known.work);
            return Some(known.entry.clone());
        }
        let before = meter::used();
        let entry = Entry::from_untrusted_part(flags, part)?;
        let has_room = self.values.len() < VALUES_MAX && self.bytes + part.len() <= BYTES_MAX;
        if has_room && entry.kind().is_some() {
            let (source, work) = ((rules, flags, part.into()), meter::used() - before);
            self.values.push(MovedValue { source, entry: entry.clone(), work });
            self.bytes += part.len();
        }
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use sunstar_store::collection::{Kind, ValueDiffCursor, ValueFormat};

    use super::*;

    #[test]
    fn a_value_has_the_same_content_and_charge_whether_or_not_it_was_kept() {
        let (mut moved, flags) =
            (MovedValues::default(), ValueFormat::FirstPart(Kind::Set).flags());
        let outcome = |decode: &mut dyn FnMut() -> Option<Entry>| {
            meter::begin_call(u64::MAX);
            let (entry, work) = (decode().unwrap(), meter::used());
            (entry.encode_next_part(None, ValueDiffCursor::default(), 1 << 20).1.into_owned(), work)
        };
        // Each member is a tag, a length and a byte. The second half of the sets finds no room.
        let parts = (0..).take(2 * VALUES_MAX).map(|it| [1, 1, it, 1, 1, 255]);
        for part in parts.clone().chain(parts) {
            let expected = outcome(&mut || Entry::from_untrusted_part(flags, &part));
            assert!(expected.1 > 0);
            let mut decode = || moved.decode(ReplayRules::default(), flags, &part);
            assert_eq!(outcome(&mut decode), expected, "{part:?}");
        }
        assert_eq!(moved.values.len(), VALUES_MAX);
    }
}

//! The records of a history, key by key.

use sunstar_base::collections::{ColdSort, Map};

use super::record::Record;

/// A history's records grouped by key. Keys are sorted, and records keep their original order.
#[derive(Clone, Debug)]
pub struct RecordsByKey<'a>(Vec<(&'a [u8], Vec<&'a Record>)>);

impl<'a> RecordsByKey<'a> {
    /// Groups `records` by key.
    pub fn from_records(records: &'a [Record]) -> Self {
        let mut position_of: Map<&[u8], usize> = Map::default();
        let mut keys: Vec<(&[u8], Vec<&Record>)> = Vec::new();
        for record in records {
            let position = *position_of.entry(&record.key).or_insert_with(|| {
                keys.push((&record.key, Vec::new()));
                keys.len() - 1
            });
            keys[position].1.push(record);
        }
        keys.cold_sort_by_key(|&(key, _)| key);
        Self(keys)
    }

    /// Each key with its records.
    pub fn iter(&self) -> impl Iterator<Item = (&'a [u8], &[&'a Record])> {
        self.0.iter().map(|(key, records)| (*key, records.as_slice()))
    }

    /// How many keys there are.
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no keys.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

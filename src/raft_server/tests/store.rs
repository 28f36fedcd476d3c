//! The state machine of these tests: lists of bytes by key.

use std::collections::BTreeMap;

use crate::{BoxError, Position, StateMachine};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Store(pub BTreeMap<u8, Vec<u8>>);

impl Store {
    pub(super) fn get(&self, key: u8) -> Option<Vec<u8>> {
        self.0.get(&key).cloned()
    }
}

impl StateMachine for Store {
    /// The length of the key's list after the append.
    type Output = usize;

    /// The first byte is a key, and the rest is appended to its list.
    fn apply(&mut self, command: &[u8], _: Position) -> usize {
        let Some((&key, bytes)) = command.split_first() else { return 0 };
        let list = self.0.entry(key).or_default();
        list.extend_from_slice(bytes);
        list.len()
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        self.0.clone().into_iter().map(|(key, list)| [&[key], &list[..]].concat())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.apply(record, Position::default());
        Ok(())
    }
}

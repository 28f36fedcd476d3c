//! The settings that belong to the cluster. They are kept and spread in its table of users (`schema/users.md`).

use std::collections::BTreeMap;

use crate::call::{arguments_of, call_of};

/// The first item of a table that has settings. They are its second.
pub const FORMAT: &[u8] = b"2";

/// The classes of keyspace events, as Redis' letters.
pub const KEYSPACE_EVENTS: &str = "notify-keyspace-events";

/// `yes` if keyspace events go to all nodes, because the node that was asked for them has a plain listener.
pub const SPREAD_EVENTS: &str = "spread-keyspace-events";

/// Values by Redis' names, as `CONFIG GET` shows them. Whoever stores one has checked it, and a reader takes the default
/// for one that it cannot use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSettings(BTreeMap<String, String>);

impl ClusterSettings {
    /// Those in the bytes of a table of users.
    pub fn in_table(table: &[u8]) -> Self {
        match arguments_of(table).as_deref() {
            Some([FORMAT, settings, ..]) => Self::decode(settings).unwrap_or_default(),
            _ => Self::default(),
        }
    }

    /// Reads what [`Self::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let items = arguments_of(bytes)?;
        let (pairs, []) = items.as_chunks() else { return None };
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
        let pairs = pairs.iter().map(|[name, value]| text(name).zip(text(value)));
        pairs.collect::<Option<_>>().map(Self)
    }

    /// Names and values in turn, as a list.
    pub fn encode(&self) -> Vec<u8> {
        call_of(self.0.iter().flat_map(|(name, value)| [name, value]))
    }

    /// Whether none was ever set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value of one, if it was set.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Sets one.
    pub fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), value.to_owned());
    }

    /// All that were set, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_found_in_a_table_of_their_format_only() {
        let mut settings = ClusterSettings::default();
        settings.set("maxmemory", "100");
        settings.set(KEYSPACE_EVENTS, "");
        let table = |format| call_of([format, &settings.encode()[..], b"key"]);
        assert_eq!(ClusterSettings::in_table(&table(FORMAT)), settings);
        assert!(ClusterSettings::in_table(&table(b"1")).is_empty());
        assert_eq!(ClusterSettings::decode(&call_of(["name without a value"])), None);
    }
}

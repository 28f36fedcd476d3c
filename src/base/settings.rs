//! Cluster-wide settings. They are stored and distributed in the user table (`schema/users.md`).

use std::collections::BTreeMap;

use crate::call::{arguments_of, call_of};

/// The format version of an encoded ACL user table that also holds the cluster's settings, right after this item.
pub const FORMAT: &[u8] = b"2";

/// The format version of a table that has the cluster's key after the settings, even if it has no users.
pub const KEYED_FORMAT: &[u8] = b"3";

/// The name of the setting that selects keyspace event classes, using Redis' letters.
pub const KEYSPACE_EVENTS: &str = "notify-keyspace-events";

/// The name of the setting that broadcasts keyspace events to all nodes. It is `yes` if the events were enabled on a
/// node with a non-cluster Redis listener.
pub const SPREAD_EVENTS: &str = "spread-keyspace-events";

/// Setting values by their Redis names, formatted as in `CONFIG GET`. Writers validate values, and readers use the
/// default for an invalid one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSettings(BTreeMap<String, String>);

impl ClusterSettings {
    /// Extracts the settings from an encoded user table.
    pub fn in_table(table: &[u8]) -> Self {
        match arguments_of(table).as_deref() {
            Some([FORMAT | KEYED_FORMAT, settings, ..]) => {
                Self::decode(settings).unwrap_or_default()
            }
            _ => Self::default(),
        }
    }

    /// Decodes the output of [`Self::encode`]. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let items = arguments_of(bytes)?;
        let (pairs, []) = items.as_chunks() else { return None };
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
        let pairs = pairs.iter().map(|[name, value]| text(name).zip(text(value)));
        pairs.collect::<Option<_>>().map(Self)
    }

    /// Encodes the settings as a list of alternating names and values.
    pub fn encode(&self) -> Vec<u8> {
        call_of(self.0.iter().flat_map(|(name, value)| [name, value]))
    }

    /// Whether no setting has been set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the value of the setting `name`, if it is set.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Sets the setting `name` to `value`.
    pub fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), value.to_owned());
    }

    /// Iterates over all stored settings, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_only_from_user_tables_of_format_2() {
        let mut settings = ClusterSettings::default();
        settings.set("maxmemory", "100");
        settings.set(KEYSPACE_EVENTS, "");
        let table = |format| call_of([format, &settings.encode()[..], b"key"]);
        assert_eq!(ClusterSettings::in_table(&table(FORMAT)), settings);
        assert!(ClusterSettings::in_table(&table(b"1")).is_empty());
        assert_eq!(ClusterSettings::decode(&call_of(["name without a value"])), None);
    }
}

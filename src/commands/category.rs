//! The ACL categories of commands: `@read`, `@admin` and so on.

#![expect(missing_docs, reason = "each constant is the category of its name")]

bitflags::bitflags! {
    /// A set of categories, declared in the order of `ACL CAT`.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Categories: u32 {
        const KEYSPACE = 1;
        const READ = 1 << 1;
        const WRITE = 1 << 2;
        const SET = 1 << 3;
        const SORTEDSET = 1 << 4;
        const LIST = 1 << 5;
        const HASH = 1 << 6;
        const STRING = 1 << 7;
        const BITMAP = 1 << 8;
        const HYPERLOGLOG = 1 << 9;
        const GEO = 1 << 10;
        const STREAM = 1 << 11;
        const PUBSUB = 1 << 12;
        const ADMIN = 1 << 13;
        const FAST = 1 << 14;
        const SLOW = 1 << 15;
        const BLOCKING = 1 << 16;
        const DANGEROUS = 1 << 17;
        const CONNECTION = 1 << 18;
        const TRANSACTION = 1 << 19;
        const SCRIPTING = 1 << 20;
    }
}

/// Whether a command is in `@dangerous`. Mandatory for every command, because `-@dangerous` would allow a forgotten one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// The command is not in `@dangerous`.
    Safe,
    /// The command is administrative, reveals sensitive data, may run very long, or may destroy much data.
    Dangerous,
}

impl Categories {
    /// Looks up a category by its case-insensitive name, without the `@`.
    pub fn parse(name: &[u8]) -> Option<Self> {
        let mut all = Self::all().iter_names();
        all.find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes())).map(|it| it.1)
    }

    /// Returns the category names without `@`, in the order of `ACL CAT`.
    pub fn names(self) -> impl Iterator<Item = String> {
        self.iter_names().map(|(name, _)| name.to_ascii_lowercase())
    }

    /// Returns the category names with `@`, in the order of `COMMAND INFO`.
    pub fn prefixed_names(self) -> impl Iterator<Item = String> {
        let speed = Self::FAST | Self::SLOW;
        let first = [
            Self::WRITE,
            Self::READ | Self::ADMIN,
            Self::PUBSUB | Self::BLOCKING,
            Self::SET | Self::SORTEDSET | Self::LIST | Self::DANGEROUS,
        ];
        let rest = first.iter().fold(!speed, |rest, &part| rest - part);
        let parts = first.into_iter().chain([rest, speed]);
        parts.flat_map(move |part| (self & part).names()).map(|name| format!("@{name}"))
    }
}

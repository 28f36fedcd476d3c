//! The categories that users' rules name: `@read`, `@admin` and so on.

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

/// Whether a command is in `@dangerous`. Every row has to say so, because `-@dangerous` would let a forgotten one pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// It is not.
    Safe,
    /// It administers the server, reveals much, or may take very long or destroy much.
    Dangerous,
}

impl Categories {
    /// The category called `name`, in any case and without `@`.
    pub fn named(name: &[u8]) -> Option<Self> {
        let mut all = Self::all().iter_names();
        all.find(|(own, _)| name.eq_ignore_ascii_case(own.as_bytes())).map(|(_, category)| category)
    }

    /// Their names without `@`, in the order of `ACL CAT`.
    pub fn names(self) -> impl Iterator<Item = String> {
        self.iter_names().map(|(name, _)| name.to_ascii_lowercase())
    }

    /// Their names with `@`, in the order of `COMMAND INFO`.
    pub fn tags(self) -> impl Iterator<Item = String> {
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

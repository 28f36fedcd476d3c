//! Which rules the entries of a log follow.

use std::fmt;

/// A version of what entries do, and of the formats that follow from it.
///
/// Replicas execute commands and compare their states: one that knew other rules would differ. So rules change for
/// a whole cluster, and for each group at one entry of its log (`reactor/master/versions.rs`); entries before it keep theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u8);

impl ClusterVersion {
    /// What the release of commit 8973341 does.
    pub const FIRST: Self = Self(1);

    /// Since then: `schema/README.md` says what is different.
    pub const SECOND: Self = Self(2);

    /// Users, restoring backups, collections, databases and scripts.
    pub const THIRD: Self = Self(3);

    /// Calls that are metered, and undone when they meet a limit.
    pub const FOURTH: Self = Self(4);

    /// Commits that cannot fail, and calls that pay for all their memory and work.
    pub const FIFTH: Self = Self(5);

    /// Founding, eviction and the retention of backups act on facts that the cluster stores.
    pub const SIXTH: Self = Self(6);

    /// The highest one that this program knows.
    pub const NEWEST: Self = Self::SIXTH;

    /// Whether a call that meets a limit of Sunstar's own is undone.
    pub const fn undoes_calls(self) -> bool {
        self.0 >= Self::FOURTH.0
    }

    /// Whether keys, values, calls and replies may be longer than a frame allows, and keys may be empty.
    pub const fn has_long_values(self) -> bool {
        self.0 >= Self::FOURTH.0
    }

    /// Whether slots can be held for a transaction across groups.
    #[doc(hidden)]
    pub const fn has_holds(self) -> bool {
        self.0 >= Self::FOURTH.0
    }

    /// Whether a group keeps the sources of scripts, so that a call may name one by its hash.
    pub const fn keeps_scripts(self) -> bool {
        self.0 >= Self::FOURTH.0
    }

    /// Whether a script's garbage is credited to it while it runs.
    pub const fn collects_garbage(self) -> bool {
        self.0 >= Self::FOURTH.0
    }

    /// Whether an entry says how large it may make its group's state.
    pub const fn has_allowances(self) -> bool {
        self.0 >= Self::FOURTH.0
    }

    /// Whether groups are reconciled with each other after one has lost its majority.
    pub const fn reconciles(self) -> bool {
        self.0 >= Self::FOURTH.0
    }

    /// Whether `RESTORE` takes the payloads of Redis 8.
    pub const fn restores_redis_8(self) -> bool {
        self.0 >= Self::FOURTH.0
    }

    /// Whether an element that was popped for a client that has left can be put back.
    pub const fn returns_elements(self) -> bool {
        self.0 >= Self::FOURTH.0
    }

    /// Whether commands on strings, bitmaps, sorted sets and places, and scans, take options that are newer than Redis 7.2.
    pub const fn has_newer_options(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether older commands and the interface of scripts are as in Redis 7.4 where that differs from 7.2.
    pub const fn follows_redis_7_4(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether the shard master gathers and spreads slots, and maps say so.
    pub const fn has_layouts(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether streams have consumer groups, count what they remove, and are trimmed and read as finely as in Redis.
    pub const fn has_consumer_groups(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether the fields of hashes can expire.
    pub const fn has_expiring_fields(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether a script's `SORT … BY nosort` orders a set also if that is in another group.
    pub const fn orders_distant_sets(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether the writes of a committed transaction are free of every limit.
    pub const fn commits_without_limits(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether the memory that a call uses only while it runs counts against its allowance.
    pub const fn counts_working_memory(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether all bytes that a command copies or compares count as its work.
    pub const fn meters_all_bytes(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether a key that changes groups takes its remaining lifetime along, rather than its date of expiry.
    pub const fn moves_lifetimes(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether a wait for streams that have parted ends with the IDs behind which it has waited.
    pub const fn hands_back_waits(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether locks are on keys and have a queue, and a transaction across groups has one date.
    pub const fn locks_keys(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether a gateway runs scripts across groups itself, on copies of their keys.
    pub const fn has_rehearsals(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether `SCAN` in a script can stop within a slot.
    pub const fn scans_within_slots(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether the table of users also holds the cluster's settings, and leaders evict keys by them.
    pub const fn has_settings(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether the shard master keeps a policy and a list of backups, and takes steps by them.
    pub const fn has_policy(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether gateways answer questions about their clients for each other.
    pub const fn lists_all_clients(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether a script's call names its client, and a group says what the script has done.
    pub const fn observes_scripts(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether a group runs no command that follows one which it cannot run now.
    pub const fn stops_chains(self) -> bool {
        self.0 >= Self::FIFTH.0
    }

    /// Whether a cluster that is founded gets a random identity, which older programs would refuse.
    pub const fn draws_identity(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether the shard master lets a scheduled backup be deleted only behind a newer one that was verified.
    pub const fn guards_backups(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether the shard map keeps a leader that was chosen for a lane other than a group's first.
    pub const fn keeps_lane_leaders(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether `maxmemory` limits only data, and a call's working memory counts only against `--memory`.
    pub const fn separates_working_memory(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether expiries and large collections count for the memory that they take today, rather than in earlier programs.
    pub const fn counts_compact_storage(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether new entries of a stream share the names of their fields.
    pub const fn packs_streams(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether commands on consumer groups search their pending entries and consumers, rather than walk them.
    pub const fn searches_pending_entries(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether a command pays once for the memory of an argument that it repeats.
    pub const fn bounds_repeated_arguments(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether a command to the shard master may name the members that its groups get, and keys gather in one group.
    pub const fn amends_placements(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether `RESTORE` works out how much a consumer group has read, if the payload is too old to say.
    pub const fn estimates_entries_read(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether the cluster's settings include those that provisioning scripts send, such as `acl-pubsub-default`.
    pub const fn has_provisioning_settings(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether an entry can let time pass without removing the keys that are due, as a pause of clients needs.
    pub const fn passes_time_alone(self) -> bool {
        self.0 >= Self::SIXTH.0
    }

    /// Whether a group takes back a member whose former data directory has returned during its replacement.
    pub const fn undoes_replacements(self) -> bool {
        self.0 >= Self::SIXTH.0
    }
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

//! The rules of the cluster versions that are only replayed, in the manner of `rules`.
//!
//! Logs and snapshots of every release still open, so the code that applies entries needs these. No other code may ask
//! for them (`tests/architecture/versions.rs`): wherever a client is served, all of them hold.

use std::ops::Deref;

use crate::rules::rules;
use crate::{ClusterVersion, Rules};

/// The rules by which a log entry of any cluster version is applied. They include the [`Rules`].
///
/// The default is the rules of the first version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayRules(Rules);

impl ClusterVersion {
    /// Returns the rules by which the entries of this version are applied.
    #[doc(hidden)]
    #[inline]
    pub const fn replay_rules(self) -> ReplayRules {
        ReplayRules(self.rules())
    }
}

impl ReplayRules {
    /// The rules of the newest version that this build supports.
    pub const NEWEST: Self = ClusterVersion::NEWEST.replay_rules();

    /// Whether commands introduced in version `since` are available.
    #[inline]
    pub const fn knows_commands_of(self, since: ClusterVersion) -> bool {
        self.version().0 >= since.0
    }

    const fn version(self) -> ClusterVersion {
        self.0.0
    }
}

impl Default for ReplayRules {
    fn default() -> Self {
        ClusterVersion::FIRST.replay_rules()
    }
}

impl From<Rules> for ReplayRules {
    fn from(rules: Rules) -> Self {
        Self(rules)
    }
}

impl Deref for ReplayRules {
    type Target = Rules;

    #[inline]
    fn deref(&self) -> &Rules {
        &self.0
    }
}

rules! {
    ReplayRules:
    SECOND {
        /// Whether watching a missing key leaves a marker, so that `EXEC` detects if it was created and deleted.
        marks_absent_keys,
        /// Whether a key's `WATCH` version includes the writing group's ID, and so stays unique when its slot moves.
        names_groups_in_key_versions,
        /// Whether `SETBIT`, `BITFIELD`, `BITPOS`, `SET`, `GETEX`, `INCRBYFLOAT` and `OBJECT IDLETIME` answer as in Redis where version 1 did not.
        corrects_first_replies,
        /// Whether a few expired keys are deleted with every command, and not only once per log entry.
        removes_due_keys_per_command,
        /// Whether a group's log records the offset between the wall clock and the timestamps of its entries.
        has_dates,
        /// Whether a migrated slot keeps its own clock for key expiry, instead of advancing the destination group's
        /// clock.
        has_slot_times,
        /// Whether snapshots and state hashes include the cluster version and the group's wall-clock offset.
        stores_cluster_version,
        /// Whether a group may skip intermediate shard maps, and takes back slots that their destination has rejected.
        skips_epochs,
        /// Whether a cluster may have 256 nodes rather than 64.
        allows_many_nodes,
    }
    THIRD {
        /// Whether the shard master keeps the table of users.
        has_users,
        /// Whether the shard master records which user requested each change of the shard map.
        records_authors,
        /// Whether keys may hold hashes, lists, sets, sorted sets and streams.
        has_collections,
        /// Whether a command may select a database and span several slots.
        has_databases,
        /// Whether groups support blocking commands such as `BLPOP`, through the internal `BLOCK` command.
        has_blocking_commands,
        /// Whether a backup can be restored into a slot: `LOADSLOT` and `SLOTHASH`.
        loads_slots,
    }
    FOURTH {
        /// Whether a command that exceeds a Sunstar-specific limit is rolled back.
        undoes_calls,
        /// Whether keys, values, commands and replies may exceed the frame limits, and keys may be empty.
        has_long_values,
        /// Whether groups take part in transactions across groups.
        has_holds,
        /// Whether a group stores script sources, so that a command can refer to a script by its hash.
        keeps_scripts,
        /// Whether garbage collected while a script runs is deducted from its memory usage.
        collects_garbage,
        /// Whether each log entry carries a limit on the size of the group's state after applying it.
        has_allowances,
        /// Whether groups reconcile their slot ownership after one of them has lost its majority.
        reconciles,
        /// Whether `RESTORE` takes the payloads of Redis 8.
        restores_redis_8,
        /// Whether an element that was popped for a disconnected client can be put back.
        returns_elements,
        /// Whether a request has a single limit on its work, instead of one limit per command in it.
        meters_calls,
        /// Whether a script's limits grow with the data that it reads and removes.
        credits_scripts,
        /// Whether a script may call `SWAPDB`.
        swaps_databases_in_scripts,
        /// Whether `MEMORY USAGE` reports the sizes that the allocator actually reserves.
        reports_allocated_sizes,
        /// Whether the internal `LOADSLOT` command accepts serialized slot data with long keys and values.
        loads_piece_format_4,
    }
    FIFTH {
        /// Whether string, bitmap, sorted set, geo and scan commands accept options newer than Redis 7.2.
        has_newer_options,
        /// Whether existing commands and the scripting API follow Redis 7.4 where it differs from 7.2.
        follows_redis_7_4,
        /// Whether streams have consumer groups.
        has_consumer_groups,
        /// Whether the fields of hashes can expire.
        has_expiring_fields,
        /// Whether a script's `SORT … BY nosort` sorts a set even if the set is in another group.
        orders_distant_sets,
        /// Whether the writes of a committed transaction are exempt from all limits.
        commits_without_limits,
        /// Whether a command's temporary memory counts against the memory that replicas reserved to apply its log
        /// entry.
        counts_working_memory,
        /// Whether all bytes that a command copies or compares count toward its work limit.
        meters_all_bytes,
        /// Whether a key that moves between groups keeps its remaining TTL rather than its absolute expiry time.
        moves_lifetimes,
        /// Whether a blocked stream read can be retried when a migration splits its streams over several groups.
        /// The group then returns the stream IDs from which the retry must read.
        hands_back_waits,
        /// Whether transactions lock keys rather than whole slots, and queue for the locks.
        locks_keys,
        /// Whether a gateway runs scripts across groups itself, on copies of their keys.
        has_rehearsals,
        /// Whether `SCAN` in a script can stop within a slot.
        scans_within_slots,
        /// Whether the shard master stores a placement policy and a backup list, and acts on them.
        has_policy,
        /// Whether a script carries its client's ID, and the commands that it runs appear in `MONITOR` and statistics.
        observes_scripts,
        /// Whether a group stops a sequence of pipelined commands at the first one that it cannot run now.
        stops_chains,
        /// Whether the internal `LOADSLOT` command accepts slot data with consumer groups and expiring hash fields.
        loads_piece_format_5,
        /// Whether a stream counts the entries that were removed from it.
        counts_removed_entries,
        /// Whether `XADD` and `XTRIM` accept options such as `ACKED`, and trim in blocks that depend on the size of
        /// the entries.
        trims_like_redis,
        /// Whether `XREAD` accepts the ID `+`, and honors `COUNT` when its reply is allowed to be large.
        reads_streams_like_redis,
        /// Whether flushing a database is limited only by the work limit, not by the number of keys.
        meters_flushes,
        /// Whether a command stops serving the clients that it unblocks once that has used 64 MiB of extra memory.
        bounds_serving_waiters,
        /// Whether two-phase commit steps carry the transaction's lock priority (`ticket`) and wall-clock time.
        has_transaction_terms,
        /// Whether a blocking pop on keys of several groups skips keys of the wrong type once its client has blocked.
        skips_keys_of_other_types,
        /// Whether blocked clients keep their priority when several clients' commands share a transaction: once a
        /// command pushes to a key that a client is blocked on, the later commands must not touch that key.
        serves_waiters_between_calls,
        /// Whether a request can ask which keys its scripts have read (`READS`).
        reports_read_keys,
        /// Whether a leader may evict keys, which it does through Raft log entries.
        evicts_keys,
    }
    SIXTH {
        /// Whether a scheduled backup may be deleted only after a newer one has been verified.
        guards_backups,
        /// Whether the shard map stores the chosen leader of a group's additional lanes (parallel Raft logs).
        keeps_lane_leaders,
        /// Whether `maxmemory` limits only data, and a command's temporary memory counts only against `--memory`.
        separates_working_memory,
        /// Whether memory accounting uses the current sizes of expiries and large collections, not those of older
        /// releases.
        counts_compact_storage,
        /// Whether new entries of a stream share the names of their fields.
        packs_streams,
        /// Whether consumer group commands look up pending entries and consumers instead of scanning them.
        searches_pending_entries,
        /// Whether the memory of a repeated argument is charged to its command only once.
        bounds_repeated_arguments,
        /// Whether a shard master command may specify the members of the groups that it affects.
        amends_placements,
        /// Whether `RESTORE` estimates a consumer group's `entries-read` if the payload's format lacks it.
        estimates_entries_read,
        /// Whether a log entry can advance the group's clock without removing expired keys, as `CLIENT PAUSE` requires.
        passes_time_alone,
        /// Whether `LOADSLOT`, the internal command that loads a slot's data, accepts format 6, which has compact
        /// streams.
        loads_piece_format_6,
        /// Whether trimming a large stream drops whole nodes of its tree.
        cuts_stream_nodes,
        /// Whether trimming a stream with `ACKED` remembers how far it has scanned.
        keeps_trim_frontier,
        /// Whether clients blocked on keys in several Raft groups can share one transaction that pops an element
        /// for each of them (the internal `BLOCK JOIN` and `SERVE`).
        serves_guests,
        /// Whether a node at its memory limit accepts an element that `LMOVE` or the like moves from another group
        /// (`CARRY`).
        carries_elements,
        /// Whether a large value sent to another group in pieces states its total memory cost in the first piece.
        announces_staged_cost,
        /// Whether `HEXPIRE` and related commands run when `maxmemory` is reached.
        exempts_field_deadlines,
        /// Whether `XREADGROUP` without `COUNT` delivers as many entries as fit when memory is full.
        drains_when_full,
        /// Whether one two-phase commit step (`GROUPED`) may cover all of a transaction's slots in a group, and run
        /// scripts.
        prepares_groups,
        /// Whether a blocking command that hits a lock queues only for that lock, even if no key is reserved for
        /// the command yet.
        waiter_awaits_one_lock,
    }
    SEVENTH {
        /// Whether a command's random seed mixes its slot, log time and log index as separate inputs.
        separates_draws,
        /// Whether the group that decides a cross-group transaction also reports a reply over 1 MiB as too large,
        /// when it runs a request for several slots (`GROUPED`).
        reports_large_replies,
        /// Whether a session records the gateway that opened it, and ends when that gateway opens one after a restart.
        has_session_owners,
        /// Whether two counters, such as a request ID and a slot, are hashed separately, not combined by XOR first.
        hashes_counters_apart,
        /// Whether a transaction that reads a TTL uses a time no earlier than when its keys were locked.
        dates_remaining_lifetimes,
        /// Whether a command that expands compactly stored stream entries has its reply and script limits raised by
        /// the expanded size.
        credits_unpacked_streams,
    }
    EIGHTH {
        /// Whether a script is charged the same for a NaN of either sign, which differs between architectures.
        ignores_sign_of_nan,
        /// Whether a script's `KEYS` may hold data that is longer than any key.
        takes_long_script_keys,
        /// Whether only an administrator can mark a restore as unfinished, or remove that mark.
        guards_restore_marker,
        /// Whether a join may name its group, which may be one that has left, and that group's members.
        joins_named_groups,
        /// Whether every gateway holds back a publisher's reply by the delivery notes that come with it.
        reads_delivery_notes,
        /// Whether a transaction that locks slot ranges can give way to all blocked clients that have a key reserved.
        yields_ranges_to_waiters,
        /// Whether `LOADSLOT` can mark an unfinished value, and refuse a piece that has overtaken that mark.
        orders_loaded_pieces,
        /// Whether a hash outlives its last field while a restore has loaded only a part of the next one.
        keeps_partly_loaded_fields,
        /// Whether a slot can keep feeds, the histories of the changes to keys with some prefix.
        has_feeds,
    }
    NINTH {
        /// Whether a leader trims the histories of feeds for a member that lacks memory.
        trims_histories,
        /// Whether histories heed an allowance that the state has outgrown. If it is unopposed, commands are deferred instead.
        bounds_histories_always,
        /// Whether the stored reply to a write shares the long strings that it returns, rather than copying them.
        shares_strings_with_replies,
        /// Whether a slot remembers that it had feeds while a restore loads it.
        remembers_feeds_while_loading,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_flag_stays_enabled_in_all_later_versions() {
        let versions = [1, 2, 3, 4, 5, 6].map(ClusterVersion);
        let first_with = |rule: fn(ReplayRules) -> bool| {
            let enabled = versions.map(|version| rule(version.replay_rules()));
            assert!(enabled.is_sorted(), "no later version gives a rule up");
            versions[enabled.partition_point(|&it| !it)].0
        };
        let rules: [fn(ReplayRules) -> bool; 6] = [
            ReplayRules::has_dates,
            ReplayRules::has_users,
            ReplayRules::undoes_calls,
            ReplayRules::locks_keys,
            ReplayRules::packs_streams,
            |rules| rules.knows_commands_of(ClusterVersion::FIFTH),
        ];
        assert_eq!(rules.map(first_with), [2, 3, 4, 5, 6, 5]);
    }
}

//! What differs between cluster versions, as one question for each difference.
//!
//! Code asks [`Rules`] for a rule by its name. It never compares version numbers, and never asks one rule in place of another
//! that happens to have the same version. So a search for a rule's name finds all that it governs, and nothing else.
//! `schema/README.md` describes each version in full, and `tests/architecture/versions.rs` enforces this.

use crate::ClusterVersion;

/// The rules of one cluster version. They have no order and no number, so code can only ask them by name.
///
/// The default is the rules of the first version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules(ClusterVersion);

impl ClusterVersion {
    /// The rules of this version.
    #[doc(hidden)]
    #[inline]
    pub const fn rules(self) -> Rules {
        Rules(self)
    }
}

impl Rules {
    /// The rules of the newest version that this program knows.
    pub const NEWEST: Self = ClusterVersion::NEWEST.rules();

    /// Whether a command exists whose row says that it is known `since` this version.
    #[inline]
    pub const fn knows_commands_of(self, since: ClusterVersion) -> bool {
        self.0.0 >= since.0
    }
}

/// Defines each rule as a method of [`Rules`], true from the version under which it stands.
macro_rules! rules {
    (released { $($released:tt)* } internal { $($internal:tt)* }) => {
        rules!(@on Rules { $($released)* $($internal)* });
        rules!(@on ClusterVersion { $($released)* });
    };
    (@on Rules { $($since:ident { $($(#[$doc:meta])* $name:ident,)* })* }) => {
        impl Rules {
            $($(
                $(#[$doc])*
                #[inline]
                pub const fn $name(self) -> bool {
                    self.0.0 >= ClusterVersion::$since.0
                }
            )*)*
        }
    };
    (@on ClusterVersion { $($since:ident { $($(#[$doc:meta])* $name:ident,)* })* }) => {
        impl ClusterVersion {
            $($(
                $(#[$doc])*
                pub const fn $name(self) -> bool {
                    self.rules().$name()
                }
            )*)*
        }
    };
}

rules! {
    // Releases offered these as methods of `ClusterVersion`, so they stay there too. New rules belong below.
    released {
        FOURTH {
            /// Whether a call that meets a limit of Sunstar's own is undone.
            undoes_calls,
            /// Whether keys, values, calls and replies may be longer than a frame allows, and keys may be empty.
            has_long_values,
            /// Whether groups take part in transactions across groups.
            #[doc(hidden)]
            has_holds,
            /// Whether a group keeps the sources of scripts, so that a call may name one by its hash.
            keeps_scripts,
            /// Whether a script's garbage is credited to it while it runs.
            collects_garbage,
            /// Whether an entry says how large it may make its group's state.
            has_allowances,
            /// Whether groups are reconciled with each other after one has lost its majority.
            reconciles,
            /// Whether `RESTORE` takes the payloads of Redis 8.
            restores_redis_8,
            /// Whether an element that was popped for a client that has left can be put back.
            returns_elements,
        }
        FIFTH {
            /// Whether commands on strings, bitmaps, sorted sets and places, and scans, take options that are newer than Redis 7.2.
            has_newer_options,
            /// Whether older commands and the interface of scripts are as in Redis 7.4 where that differs from 7.2.
            follows_redis_7_4,
            /// Whether the shard master gathers and spreads slots, and maps say so.
            has_layouts,
            /// Whether streams have consumer groups.
            has_consumer_groups,
            /// Whether the fields of hashes can expire.
            has_expiring_fields,
            /// Whether a script's `SORT … BY nosort` orders a set also if that is in another group.
            orders_distant_sets,
            /// Whether the writes of a committed transaction are free of every limit.
            commits_without_limits,
            /// Whether the memory that a call uses only while it runs counts against its allowance.
            counts_working_memory,
            /// Whether all bytes that a command copies or compares count as its work.
            meters_all_bytes,
            /// Whether a key that changes groups takes its remaining lifetime along, rather than its date of expiry.
            moves_lifetimes,
            /// Whether a wait for streams that have parted ends with the IDs behind which it has waited.
            hands_back_waits,
            /// Whether locks are on keys rather than on slots, and have a queue.
            locks_keys,
            /// Whether a gateway runs scripts across groups itself, on copies of their keys.
            has_rehearsals,
            /// Whether `SCAN` in a script can stop within a slot.
            scans_within_slots,
            /// Whether the table of users also holds the cluster's settings.
            has_settings,
            /// Whether the shard master keeps a policy and a list of backups, and takes steps by them.
            has_policy,
            /// Whether gateways answer questions about their clients for each other.
            lists_all_clients,
            /// Whether a script's call names its client, and a group says what the script has done.
            observes_scripts,
            /// Whether a group runs no command that follows one which it cannot run now.
            stops_chains,
        }
    }
    internal {
        SECOND {
            /// Whether a watched key that does not exist gets a mark, so that `EXEC` notices if it has come and gone.
            marks_absent_keys,
            /// Whether a key's version names the group that wrote it, and so stays unique when its slot moves.
            names_groups_in_key_versions,
            /// Whether `SETBIT`, `BITFIELD`, `BITPOS`, `SET`, `GETEX`, `INCRBYFLOAT` and `OBJECT IDLETIME` answer as in Redis where version 1 did not.
            corrects_first_replies,
            /// Whether each command of an entry removes a few expired keys, beside those that the entry removes.
            removes_due_keys_per_command,
            /// Whether a group's log says how far the date is ahead of log time.
            has_dates,
            /// Whether a group's first leader after an outage tells how much time has passed, which the other lanes wait for.
            counts_outages,
            /// Whether a slot that moves keeps its own time, instead of advancing the clock of its new group.
            has_slot_times,
            /// Whether snapshots and state hashes include the cluster version and the date.
            stores_cluster_version,
            /// Whether a group goes straight to the newest shard map, and thaws slots whose move was refused.
            skips_epochs,
            /// Whether a cluster may have 256 nodes rather than 64.
            allows_many_nodes,
            /// Whether all replicas tell their groups when broken links make them unfit to lead.
            reports_broken_links,
        }
        THIRD {
            /// Whether the shard master keeps the table of users.
            has_users,
            /// Whether the shard master records who ordered each epoch.
            records_authors,
            /// Whether a node passes operators' requests about placement to the shard master's leader.
            forwards_to_shard_master,
            /// Whether keys may hold hashes, lists, sets, sorted sets and streams.
            has_collections,
            /// Whether a call may name a database, and may span slots.
            has_databases,
            /// Whether clients can wait in a group for an element: `BLOCK`.
            has_blocking_commands,
            /// Whether a backup can be restored into a slot: `LOADSLOT` and `SLOTHASH`.
            loads_slots,
            /// Whether nodes pass Pub/Sub messages to each other.
            has_pubsub,
        }
        FOURTH {
            /// Whether a call has one limit on its work, in place of limits on each of its commands.
            meters_calls,
            /// Whether a script's limits grow with the data that it reads and removes.
            credits_scripts,
            /// Whether a script may call `SWAPDB`.
            swaps_databases_in_scripts,
            /// Whether `MEMORY USAGE` follows the allocator's sizes.
            reports_allocated_sizes,
            /// Whether Pub/Sub messages above 1 MiB travel in pieces.
            has_long_messages,
            /// Whether `LOADSLOT` takes pieces with long keys and values.
            loads_piece_format_4,
        }
        FIFTH {
            /// Whether `LOADSLOT` takes pieces with consumer groups and expiring fields.
            loads_piece_format_5,
            /// Whether a stream counts the entries that were removed from it.
            counts_removed_entries,
            /// Whether `XADD` and `XTRIM` take a policy, and trim in blocks that depend on the size of the entries.
            trims_like_redis,
            /// Whether `XREAD` takes `+`, and heeds `COUNT` if its reply may be long.
            reads_streams_like_redis,
            /// Whether only the meter bounds a flush, however many keys there are.
            meters_flushes,
            /// Whether a call serves no more blocked clients once they have added 64 MiB.
            bounds_serving_waiters,
            /// Whether a group reads a transaction's ticket and date from its steps.
            has_transaction_terms,
            /// Whether a pop across groups whose client has waited passes over a key of another type.
            skips_keys_of_other_types,
            /// Whether a call of a merged transaction must leave alone a key that an earlier call has filled for a blocked client.
            serves_waiters_between_calls,
            /// Whether a call can ask which keys its scripts have read: `READS`.
            reports_read_keys,
            /// Whether a read can say that it is no use of its keys: `UNTOUCHED`.
            has_untouched_reads,
            /// Whether a gateway can keep a blocked client's place in a group's lines: `LOCKS WATCH`.
            has_watchers,
            /// Whether a pipeline can lock its keys for a locked batch: `LOCKS TAKE`.
            has_locked_batches,
            /// Whether a leader may log the keys that it evicts.
            evicts_keys,
        }
        SIXTH {
            /// Whether a cluster that is founded gets a random identity, which older programs would refuse.
            draws_identity,
            /// Whether the shard master lets a scheduled backup be deleted only behind a newer one that was verified.
            guards_backups,
            /// Whether the shard map keeps a leader that was chosen for a lane other than a group's first.
            keeps_lane_leaders,
            /// Whether `maxmemory` limits only data, and a call's working memory counts only against `--memory`.
            separates_working_memory,
            /// Whether an entry can renew the locks of pipelines whose commands wait for memory.
            renews_pipeline_locks,
            /// Whether expiries and large collections count for the memory that they take today, rather than in earlier programs.
            counts_compact_storage,
            /// Whether new entries of a stream share the names of their fields.
            packs_streams,
            /// Whether commands on consumer groups search their pending entries and consumers, rather than walk them.
            searches_pending_entries,
            /// Whether a command pays once for the memory of an argument that it repeats.
            bounds_repeated_arguments,
            /// Whether a command to the shard master may name the members that its groups get.
            amends_placements,
            /// Whether `RESTORE` works out how much a consumer group has read, if the payload is too old to say.
            estimates_entries_read,
            /// Whether the cluster's settings include those that provisioning scripts send, such as `acl-pubsub-default`.
            has_provisioning_settings,
            /// Whether an entry can let time pass without removing the keys that are due, as a pause of clients needs.
            passes_time_alone,
            /// Whether a group takes back a member whose former data directory has returned during its replacement.
            undoes_replacements,
            /// Whether `LOADSLOT` takes pieces with packed streams.
            loads_piece_format_6,
            /// Whether trimming a large stream drops whole nodes of its tree.
            cuts_stream_nodes,
            /// Whether trimming with `ACKED` remembers how far it has looked.
            keeps_trim_frontier,
            /// Whether clients that wait across groups can be served by the pop of the first in their line: `BLOCK JOIN` and `SERVE`.
            serves_guests,
            /// Whether a full node accepts an element that moves between groups: `CARRY`.
            carries_elements,
            /// Whether the first part of a value that moves between groups names the cost of the whole.
            announces_staged_cost,
            /// Whether `HEXPIRE` and its kin run when `maxmemory` is reached.
            exempts_field_deadlines,
            /// Whether `XREADGROUP` without `COUNT` delivers what fits when memory is full.
            drains_when_full,
            /// Whether eviction asks the leaders for sizes and samples, by the topics `Survey`, `Report`, `Evict` and `Evicting`.
            surveys_leaders_for_eviction,
            /// Whether a request for memory may forbid evicting keys for it.
            can_forbid_eviction,
            /// Whether a cluster may be founded with several lanes.
            founds_with_lanes,
            /// Whether the keys of a small cluster gather in one group.
            gathers_in_one_group,
            /// Whether a node that joins tells the shard master how much memory it has.
            takes_memory_of_new_nodes,
            /// Whether one step of a transaction may use all its slots in a group, and run scripts there: `GROUPED`.
            prepares_groups,
            /// Whether a blocking command that meets a lock queues for that lock alone, even if no key is reserved for it yet.
            waiter_awaits_one_lock,
        }
        SEVENTH {
            /// Whether no node trusts its table of users on the word of a group without slots, so that no change waits for one.
            confirms_users_without_idle_groups,
            /// Whether a call's random numbers depend on its slot, and on its time and its index separately.
            separates_draws,
            /// Whether a grouped step refuses a reply of over a MiB in the primary slot too, and gives the size as its reason.
            reports_large_replies,
            /// Whether a session records the gateway that opened it, and ends when a later run of that gateway opens one.
            has_session_owners,
            /// Whether a node suspends the waiters of a closed connection on all its cores, so that gateways need no link to each.
            relays_hang_ups,
            /// Whether the hash of two counters, such as a ticket and a slot, depends on each and not only on their XOR.
            hashes_counters_apart,
            /// Whether a transaction that reads a remaining lifetime runs no earlier than its keys were locked.
            dates_remaining_lifetimes,
            /// Whether the limits on replies and scripts grow by what a call unpacks from streams.
            credits_unpacked_streams,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_holds_from_its_version_on() {
        let versions = [1, 2, 3, 4, 5, 6].map(ClusterVersion);
        let first_with = |rule: fn(Rules) -> bool| {
            let holds = versions.map(|version| rule(version.rules()));
            assert!(holds.is_sorted(), "no later version gives a rule up");
            versions[holds.partition_point(|&it| !it)].0
        };
        let rules: [fn(Rules) -> bool; 6] = [
            Rules::has_dates,
            Rules::has_users,
            Rules::undoes_calls,
            Rules::locks_keys,
            Rules::packs_streams,
            |rules| rules.knows_commands_of(ClusterVersion::FIFTH),
        ];
        assert_eq!(rules.map(first_with), [2, 3, 4, 5, 6, 5]);
        assert_eq!(
            versions.map(ClusterVersion::undoes_calls),
            [false, false, false, true, true, true]
        );
    }
}

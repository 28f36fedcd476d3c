//! Commands on streams.

use super::prelude::*;

const CONSUMER_GROUPS_VERSION: ClusterVersion = ClusterVersion::FIFTH;

// For a write command without an `event`, the handler records the keyspace events, which depend on the data.
family! {
    Stream(StreamCommand), Command::collection_defaults("stream", Categories::STREAM);

    XACK("xack", -4, [WRITE FAST], Safe, "5.0.0", "Acknowledges pending entries.")
        { synopsis: "key group id ...", keys: &[first(RW_UPDATE)], version: CONSUMER_GROUPS_VERSION }
    XACKDEL("xackdel", -6, [WRITE FAST], Safe, "8.2.0", "Acknowledges pending entries, and removes them.")
        { synopsis: "key group [condition: KEEPREF | DELREF | ACKED] IDS <ids: numids id ...>",
          keys: &[first(RW_UPDATE.union(Access::DELETE))], version: CONSUMER_GROUPS_VERSION }
    XADD("xadd", -5, [WRITE DENYOOM FAST], Safe, "5.0.0", "Appends an entry.")
        { synopsis: "key [NOMKSTREAM] [condition: KEEPREF | DELREF | ACKED] \
              [trim: <strategy: MAXLEN | MINID> [operator] threshold [LIMIT count]] id \
              <data: field value> ...", keys: &[first(RW_UPDATE)], event: StreamAppend(stream("xadd"), stream("xtrim")),
          tips: &[NONDETERMINISTIC] }
    XAUTOCLAIM("xautoclaim", -6, [WRITE FAST], Safe, "6.2.0", "Finds idle pending entries, and takes them over.")
        { synopsis: "key group consumer min-idle-time start [COUNT count] [JUSTID]", keys: &[first(RW_DELETE)],
          tips: &[NONDETERMINISTIC], version: CONSUMER_GROUPS_VERSION }
    XCLAIM("xclaim", -6, [WRITE FAST], Safe, "5.0.0", "Takes over pending entries.")
        { synopsis: "key group consumer min-idle-time id ... [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] \
              [FORCE] [JUSTID] [LASTID lastid]", keys: &[first(RW_UPDATE)], tips: &[NONDETERMINISTIC], version: CONSUMER_GROUPS_VERSION }
    XDEL("xdel", -3, [WRITE FAST], Safe, "5.0.0", "Removes entries.")
        { synopsis: "key id ...", keys: &[first(RW_DELETE)], event: EmitPerChangedKey(stream("xdel")) }
    XDELEX("xdelex", -5, [WRITE FAST], Safe, "8.2.0", "Removes entries with regard to the consumer groups.")
        { synopsis: "key [condition: KEEPREF | DELREF | ACKED] IDS <ids: numids id ...>", keys: &[first(RW_DELETE)],
          version: CONSUMER_GROUPS_VERSION }
    XGROUP("xgroup", -2, [], Safe, "5.0.0", "Manages consumer groups.") { version: CONSUMER_GROUPS_VERSION } [
        XGROUP_CREATE("xgroup|create", -5, [WRITE DENYOOM], Safe, "5.0.0", "Adds a consumer group.")
            { synopsis: "key group id [MKSTREAM] [ENTRIESREAD entries-read]", keys: &[key_in_second_argument(RW_INSERT)],
              event: EmitPerChangedKey(stream("xgroup-create")), version: CONSUMER_GROUPS_VERSION }
        XGROUP_CREATECONSUMER("xgroup|createconsumer", 5, [WRITE DENYOOM], Safe, "6.2.0", "Adds a consumer.")
            { synopsis: "key group consumer", keys: &[key_in_second_argument(RW_INSERT)], event: EmitPerChangedKey(stream("xgroup-createconsumer")),
              version: CONSUMER_GROUPS_VERSION }
        XGROUP_DELCONSUMER("xgroup|delconsumer", 5, [WRITE], Safe, "5.0.0", "Removes a consumer and its pending entries.")
            { synopsis: "key group consumer", keys: &[key_in_second_argument(RW_DELETE)], event: EmitPerChangedKey(stream("xgroup-delconsumer")),
              version: CONSUMER_GROUPS_VERSION }
        XGROUP_DESTROY("xgroup|destroy", 4, [WRITE], Safe, "5.0.0", "Removes a consumer group.")
            { synopsis: "key group", keys: &[key_in_second_argument(RW_DELETE)], event: EmitPerChangedKey(stream("xgroup-destroy")), version: CONSUMER_GROUPS_VERSION }
        XGROUP_SETID("xgroup|setid", -5, [WRITE], Safe, "5.0.0", "Sets the ID after which a consumer group reads.")
            { synopsis: "key group id [ENTRIESREAD entries-read]", keys: &[key_in_second_argument(RW_UPDATE)],
              event: EmitPerChangedKey(stream("xgroup-setid")), version: CONSUMER_GROUPS_VERSION }
        XGROUP_HELP("xgroup|help", 2, [LOADING STALE], Safe, "5.0.0", "Explains the subcommands.")
            { in_scripts: NotAllowed, version: CONSUMER_GROUPS_VERSION }
    ]
    XINFO("xinfo", -2, [], Safe, "5.0.0", "Describes streams.") { version: CONSUMER_GROUPS_VERSION } [
        XINFO_CONSUMERS("xinfo|consumers", 4, [READONLY], Safe, "5.0.0", "Lists the consumers of a group.")
            { synopsis: "key group", keys: &[key_in_second_argument(RO_ACCESS)], tips: &[NONDETERMINISTIC], version: CONSUMER_GROUPS_VERSION }
        XINFO_GROUPS("xinfo|groups", 3, [READONLY], Safe, "5.0.0", "Lists the consumer groups.")
            { synopsis: "key", keys: &[key_in_second_argument(RO_ACCESS)], version: CONSUMER_GROUPS_VERSION }
        XINFO_STREAM("xinfo|stream", -3, [READONLY], Safe, "5.0.0", "Describes a stream.")
            { synopsis: "key [full-block: <FULL> [COUNT count]]", keys: &[key_in_second_argument(RO_ACCESS)], version: CONSUMER_GROUPS_VERSION }
        XINFO_HELP("xinfo|help", 2, [LOADING STALE], Safe, "5.0.0", "Explains the subcommands.")
            { in_scripts: NotAllowed, version: CONSUMER_GROUPS_VERSION }
    ]
    XLEN("xlen", 2, [READONLY FAST], Safe, "5.0.0", "Counts the entries.")
        { synopsis: "key", keys: &[first(RO)] }
    XNACK("xnack", -7, [WRITE FAST], Safe, "8.8.0", "Releases pending entries for others to claim.")
        { synopsis: "key group <mode: SILENT | FAIL | FATAL> IDS <ids: numids id ...> [RETRYCOUNT count] [FORCE]",
          keys: &[first(RW_UPDATE)], version: CONSUMER_GROUPS_VERSION }
    XPENDING("xpending", -3, [READONLY], Safe, "5.0.0", "Counts or lists pending entries.")
        { synopsis: "key group [filters: [IDLE min-idle-time] start end count [consumer]]", keys: &[first(RO_ACCESS)],
          tips: &[NONDETERMINISTIC], version: CONSUMER_GROUPS_VERSION }
    XRANGE("xrange", -4, [READONLY], Safe, "5.0.0", "Lists entries by ID.")
        { synopsis: "key start end [COUNT count]", keys: &[first(RO_ACCESS)] }
    XREAD("xread", -4, [READONLY BLOCKING], Safe, "5.0.0", "Reads or awaits newer entries.")
        { synopsis: "[COUNT count] [BLOCK milliseconds] STREAMS <streams: key ... id ...>",
          keys: &[key_spec_with_search(KeySearchMethod::Streams, 1, RO_ACCESS)] }
    // `XREADGROUP` writes but, as in Redis, needs only read permission on its keys.
    XREADGROUP("xreadgroup", -7, [WRITE BLOCKING], Safe, "5.0.0", "Delivers entries to a consumer, or awaits some.")
        { synopsis: "GROUP <group-block: group consumer> [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK] \
              STREAMS <streams: key ... id ...>", keys: &[key_spec_with_search(KeySearchMethod::Streams, 4, RO_ACCESS)], version: CONSUMER_GROUPS_VERSION }
    XREVRANGE("xrevrange", -4, [READONLY], Safe, "5.0.0", "XRANGE, newest first.")
        { synopsis: "key end start [COUNT count]", keys: &[first(RO_ACCESS)] }
    XSETID("xsetid", -3, [WRITE DENYOOM FAST], Safe, "5.0.0", "Sets the last ID.")
        { synopsis: "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
          keys: &[first(RW_UPDATE)], event: EmitEvenIfUnchanged(stream("xsetid")) }
    XTRIM("xtrim", -4, [WRITE], Safe, "5.0.0", "Removes the oldest entries.")
        { synopsis: "key <strategy: MAXLEN | MINID> [operator] threshold [LIMIT count] \
              [condition: KEEPREF | DELREF | ACKED]", keys: &[first(RW_DELETE)],
          event: EmitPerChangedKey(stream("xtrim")), tips: &[NONDETERMINISTIC] }
}

//! Commands on feeds, the histories of the changes to keys with some prefix (`schema/feeds.md`).

use super::prelude::*;

// The prefix is listed as a key, because it has the `{tag}` by which clients and gateways route.
family! {
    Feed(FeedCommand),
    Command { version: ClusterVersion::EIGHTH, ..Command::family_defaults("generic", Categories::KEYSPACE) };

    FEED("feed", -2, [], Safe, "7.4.0", "Follows the changes to keys with a prefix.") {} [
        FEED_CREATE("feed|create", -3, [WRITE DENYOOM], Safe, "7.4.0", "Starts keeping the changes to keys with a prefix.")
            { synopsis: "key [MAXBYTES bytes]", keys: &[key_in_second_argument(RW_INSERT)] }
        FEED_DROP("feed|drop", 3, [WRITE], Safe, "7.4.0", "Removes a feed, and keeps its keys.")
            { synopsis: "key", keys: &[key_in_second_argument(RW_DELETE)] }
        FEED_INFO("feed|info", 3, [READONLY], Safe, "7.4.0", "Describes a feed.")
            { synopsis: "key", keys: &[key_in_second_argument(RO_ACCESS)] }
        FEED_LIST("feed|list", 3, [READONLY], Safe, "7.4.0", "Returns a cursor, and the keys and values at that cursor.")
            { synopsis: "key", keys: &[key_in_second_argument(RO_ACCESS)] }
        FEED_READ("feed|read", -4, [READONLY BLOCKING], Safe, "7.4.0", "Reads or awaits the changes after a cursor.")
            { synopsis: "key position [COUNT count] [BLOCK milliseconds]", keys: &[key_in_second_argument(RO_ACCESS)] }
        FEED_HELP("feed|help", 2, [LOADING STALE], Safe, "7.4.0", "Explains the subcommands.") {}
    ]
}

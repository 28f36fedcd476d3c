//! Commands on streams.

use super::prelude::*;

family! {
    Stream(StreamCommand), Command::on_elements("stream", Categories::STREAM);

    XADD("xadd", -5, [WRITE DENYOOM FAST], Safe, "5.0.0", "Appends an entry.")
        { synopsis: "key [NOMKSTREAM] [trim: <strategy: MAXLEN | MINID> [operator] threshold [LIMIT count]] id \
              <data: field value> ...", keys: &[first(RW_UPDATE)], event: Append(stream("xadd"), stream("xtrim")),
          tips: &[NONDETERMINISTIC] }
    XDEL("xdel", -3, [WRITE FAST], Safe, "5.0.0", "Removes entries.")
        { synopsis: "key id ...", keys: &[first(RW_DELETE)], event: Edit(stream("xdel")) }
    XLEN("xlen", 2, [READONLY FAST], Safe, "5.0.0", "Counts the entries.")
        { synopsis: "key", keys: &[first(RO)] }
    XRANGE("xrange", -4, [READONLY], Safe, "5.0.0", "Lists entries by ID.")
        { synopsis: "key start end [COUNT count]", keys: &[first(RO_ACCESS)] }
    XREAD("xread", -4, [READONLY BLOCKING], Safe, "5.0.0", "Reads or awaits newer entries.")
        { synopsis: "[COUNT count] [BLOCK milliseconds] STREAMS <streams: key ... id ...>",
          keys: &[searched(Search::Streams, 1, RO_ACCESS)] }
    XREVRANGE("xrevrange", -4, [READONLY], Safe, "5.0.0", "XRANGE, newest first.")
        { synopsis: "key end start [COUNT count]", keys: &[first(RO_ACCESS)] }
    XSETID("xsetid", -3, [WRITE DENYOOM FAST], Safe, "5.0.0", "Sets the last ID.")
        { synopsis: "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
          keys: &[first(RW_UPDATE)], event: Always(stream("xsetid")) }
    XTRIM("xtrim", -4, [WRITE], Safe, "5.0.0", "Removes the oldest entries.")
        { synopsis: "key <strategy: MAXLEN | MINID> [operator] threshold [LIMIT count]", keys: &[first(RW_DELETE)],
          event: Edit(stream("xtrim")), tips: &[NONDETERMINISTIC] }
}

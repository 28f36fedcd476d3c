//! `OBJECT`: what is known of a key beside its value.

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::plan::Way;
use crate::protocol::{Args, Verdict};
use crate::routing::call_word;
use crate::table::{Keys, Word};

pub(crate) static OBJECT: &[Word] = &[
    Word {
        name: "encoding",
        arity: 3,
        flags: "readonly",
        keys: &[Keys::second("RO")],
        since: "2.2.3",
        summary: "Returns the internal encoding of a Redis object.",
        run: ask,
    },
    Word {
        name: "freq",
        arity: 3,
        flags: "readonly",
        keys: &[Keys::second("RO")],
        since: "4.0.0",
        summary: "Returns the logarithmic access frequency counter of a Redis object.",
        run: ask,
    },
    Word {
        name: "idletime",
        arity: 3,
        flags: "readonly",
        keys: &[Keys::second("RO")],
        since: "2.2.3",
        summary: "Returns the time since the last access to a Redis object.",
        run: ask,
    },
    Word {
        name: "refcount",
        arity: 3,
        flags: "readonly",
        keys: &[Keys::second("RO")],
        since: "2.2.3",
        summary: "Returns the reference count of a value of a key.",
        run: ask,
    },
    Word::help("6.2.0"),
];

fn ask(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    call_word(&mut gateway.cx, state, Way::Read, args)
}

//! Commands on the bits of strings.

use super::{Command, Native, Run};

pub(super) const ROWS: &[Command] = &[
    Command::shared(
        "bitcount",
        "bitmap",
        "2.6.0",
        "Counts the number of set bits (population counting) in a string.",
        Run::Keys(Native::Call),
    ),
    Command::shared(
        "bitfield",
        "bitmap",
        "3.2.0",
        "Performs arbitrary bitfield integer operations on strings.",
        Run::Keys(Native::Call),
    ),
    Command::shared(
        "bitfield_ro",
        "bitmap",
        "6.0.0",
        "Performs arbitrary read-only bitfield integer operations on strings.",
        Run::Keys(Native::Call),
    ),
    Command::shared(
        "bitop",
        "bitmap",
        "2.6.0",
        "Performs bitwise operations on multiple strings, and stores the result.",
        Run::Keys(Native::Call),
    ),
    Command::shared(
        "bitpos",
        "bitmap",
        "2.8.7",
        "Finds the first set (1) or clear (0) bit in a string.",
        Run::Keys(Native::Call),
    ),
    Command::shared(
        "getbit",
        "bitmap",
        "2.2.0",
        "Returns a bit value by offset.",
        Run::Keys(Native::Call),
    ),
    Command::shared(
        "setbit",
        "bitmap",
        "2.2.0",
        "Sets or clears the bit at offset of the string value. Creates the key if it doesn't exist.",
        Run::Keys(Native::Call),
    ),
];

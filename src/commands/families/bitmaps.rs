//! Commands on the bits of strings.

use super::prelude::*;

family! {
    Bitmap(BitmapCommand), Command::key_command_defaults("bitmap", Categories::BITMAP);

    BITCOUNT("bitcount", -2, [READONLY], Safe, "2.6.0",
        "Counts the number of set bits (population counting) in a string.")
        { synopsis: "key [range: start end [unit: BYTE | BIT]]", keys: &[first(RO_ACCESS)] }
    BITFIELD("bitfield", -2, [WRITE DENYOOM], Safe, "3.2.0",
        "Performs arbitrary bitfield integer operations on strings.")
        { synopsis: "key [operation: GET <get-block: encoding offset> | <write: OVERFLOW [overflow-block: WRAP | \
              SAT | FAIL] <write-operation: SET <set-block: encoding offset value> | INCRBY <incrby-block: encoding \
              offset increment>>>] ...", keys: &[first(RW_VARIABLE_FLAGS)],
          key_notes: Some("This command allows both access and modification of the key"), narrower: bitfield_access,
          event: EmitPerChangedKey(string("setbit")) }
    BITFIELD_RO("bitfield_ro", -2, [READONLY FAST], Safe, "6.0.0",
        "Performs arbitrary read-only bitfield integer operations on strings.")
        { synopsis: "key [GET <get-block: encoding offset> ...]", keys: &[first(RO_ACCESS)] }
    BITOP("bitop", -4, [WRITE DENYOOM], Safe, "2.6.0",
        "Performs bitwise operations on multiple strings, and stores the result.")
        { synopsis: "<operation: AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key ...",
          keys: &[key_in_second_argument(OW_UPDATE), keys_from_position(3, RO_ACCESS)], event: EmitOrDel(string("set")) }
    BITPOS("bitpos", -3, [READONLY UNLOGGED], Safe, "2.8.7", "Finds the first set (1) or clear (0) bit in a string.")
        { synopsis: "key bit [range: start [end-unit-block: end [unit: BYTE | BIT]]]", keys: &[first(RO_ACCESS)] }
    GETBIT("getbit", 3, [READONLY FAST], Safe, "2.2.0", "Returns a bit value by offset.")
        { synopsis: "key offset", keys: &[first(RO_ACCESS)] }
    SETBIT("setbit", 4, [WRITE DENYOOM], Safe, "2.2.0",
        "Sets or clears the bit at offset of the string value. Creates the key if it doesn't exist.")
        { synopsis: "key offset value", keys: &[first(RW_ACCESS_UPDATE)], event: EmitPerChangedKey(string("setbit")) }
}

/// Returns read-only access if a `BITFIELD` only reads. As in Redis, a malformed one counts as a write.
fn bitfield_access(args: &[&[u8]]) -> Option<Access> {
    let mut options = args.get(2..).unwrap_or_default();
    loop {
        options = match options {
            [name, _, _, rest @ ..] if is_one_of(name, &["GET"]) => rest,
            [name, _, rest @ ..] if is_one_of(name, &["OVERFLOW"]) => rest,
            _ => return options.is_empty().then_some(RO_ACCESS),
        };
    }
}

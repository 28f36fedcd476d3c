//! What a command does to its keys, where that depends on its options.

use super::Keys;

impl Keys {
    /// What a command does to these keys, as `COMMAND` words it. For `SET` and `BITFIELD` that depends on the options.
    pub fn access_in(&self, args: &[&[u8]]) -> &'static str {
        let has =
            |from, option: &[u8]| args.iter().skip(from).any(|it| it.eq_ignore_ascii_case(option));
        let is = |name: &[u8]| args[0].eq_ignore_ascii_case(name);
        match self.access.strip_suffix(" variable_flags") {
            None => self.access,
            Some(_) if is(b"set") && !has(3, b"get") => "OW update",
            Some(_) if is(b"bitfield") && only_gets_fields(args.get(2..).unwrap_or_default()) => {
                "RO access"
            }
            Some(all) => all,
        }
    }
}

/// As in Redis, a malformed `BITFIELD` counts as a write.
fn only_gets_fields(mut options: &[&[u8]]) -> bool {
    loop {
        options = match options {
            [name, _, _, rest @ ..] if name.eq_ignore_ascii_case(b"get") => rest,
            [name, _, rest @ ..] if name.eq_ignore_ascii_case(b"overflow") => rest,
            _ => return options.is_empty(),
        };
    }
}

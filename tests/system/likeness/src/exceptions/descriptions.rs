//! The allowed differences in replies that describe a server and its commands.

use std::collections::{BTreeMap, BTreeSet};

use super::{Case, Catalogue, Exception, lower};
use crate::reply::{are_permutations, bulk, elements, head, integer};

/// Users belong to the whole cluster, so a client must not repeat these on every node.
const WITHOUT_TIPS: [&[u8]; 3] = [b"acl|deluser", b"acl|save", b"acl|setuser"];

/// The flags of Redis that a command lacks here.
fn flags_left_out(name: &[u8]) -> &'static [&'static [u8]] {
    match name {
        b"wait" | b"waitaof" => &[b"+blocking\r\n"],
        b"hexpire" | b"hexpireat" | b"hpexpire" | b"hpexpireat" => &[b"+denyoom\r\n"],
        b"bgrewriteaof" | b"bgsave" => &[b"+no_async_loading\r\n"],
        b"save" | b"sync" => &[b"+no_async_loading\r\n", b"+no_multi\r\n"],
        _ => &[],
    }
}

pub(super) fn exception(name: &str, word: &str, case: &Case<'_>) -> Option<Exception> {
    let Case { line, ours, theirs, catalogue, .. } = *case;
    if ours[0] != theirs[0] && !word.starts_with("getkeys") {
        return None;
    }
    let (applies, exception) = match (name, word, line.len()) {
        ("hello", ..) => (differ_in_version_and_id(ours, theirs), Exception::Hello),
        (
            "acl" | "client" | "function" | "module" | "pubsub" | "script" | "xgroup" | "xinfo",
            "help",
            2,
        ) => (explain_the_same_subcommands(name, case), Exception::Help),
        ("command", "count", 2) => {
            let commands = catalogue.ours.iter().filter(|name| !name.contains('|'));
            (integer(ours) == commands.count().try_into().ok(), Exception::CommandList)
        }
        ("command", "list", _) | ("acl", "cat", 3) => {
            let names = catalogue.pair_up(ours, theirs, bulk);
            (names.is_some(), Exception::CommandList)
        }
        ("command", "", 1) | ("command", "info", 2) => {
            (catalogue.describe_all_alike(ours, theirs), Exception::CommandInfo)
        }
        ("command", "info", _) => {
            let mut pairs = elements(ours).into_iter().zip(elements(theirs));
            let are_alike = pairs.all(|(ours, theirs)| catalogue.describe_alike(ours, theirs));
            (ours[0] == b'*' && head(ours) == head(theirs) && are_alike, Exception::CommandInfo)
        }
        ("command", "getkeys" | "getkeysandflags", 3..) => {
            (names_the_key_that_is_written(case), Exception::CommandKeys)
        }
        _ => return None,
    };
    applies.then_some(exception)
}

fn differ_in_version_and_id(ours: &[u8], theirs: &[u8]) -> bool {
    let is_alike = |(ours, theirs): (&[&[u8]], &[&[u8]])| match (ours, theirs) {
        ([name, ours], [same, _]) if name == same && bulk(name) == Some(b"version") => {
            bulk(ours) == Some(b"7.4.0")
        }
        ([name, ours], [same, _]) if name == same && bulk(name) == Some(b"id") => {
            integer(ours) > Some(0)
        }
        _ => ours == theirs,
    };
    ours[0] != b'-'
        && head(ours) == head(theirs)
        && elements(ours).chunks(2).zip(elements(theirs).chunks(2)).all(is_alike)
}

/// The first line is the same, and so are the subcommands that both have. Their explanations are indented.
fn explain_the_same_subcommands(name: &str, case: &Case<'_>) -> bool {
    let (ours, theirs) = (elements(case.ours), elements(case.theirs));
    let subcommands = |lines: &[&[u8]]| -> BTreeSet<String> {
        let first_word = |line: &&[u8]| {
            let line = String::from_utf8_lossy(&head(line)[1..]).to_lowercase();
            line.split(' ').next().filter(|it| !it.is_empty()).map(|it| format!("{name}|{it}"))
        };
        lines.iter().skip(1).filter_map(first_word).collect()
    };
    !ours.is_empty()
        && ours.first() == theirs.first()
        && &subcommands(&ours) & &case.catalogue.theirs
            == &subcommands(&theirs) & &case.catalogue.ours
}

/// Redis finds no key in `PFMERGE key`, and may take another `STORE` than the last for the one that counts.
fn names_the_key_that_is_written(case: &Case<'_>) -> bool {
    let command = &case.line[2..];
    let key = |reply| bulk(elements(reply).first().copied().unwrap_or(reply));
    let (ours, theirs) = (elements(case.ours), elements(case.theirs));
    match (lower(command, 0).as_str(), command, &ours[..]) {
        ("pfmerge", [_, only], [found]) => {
            let flags = b"3\r\n+RW\r\n+access\r\n+insert\r\n";
            case.theirs == b"-ERR Invalid arguments specified for command\r\n"
                && key(found) == Some(only)
                && (lower(case.line, 1) == "getkeys" || found.ends_with(flags))
        }
        ("georadius" | "georadiusbymember" | "sort", _, [source, destinations @ ..]) => {
            let is_repeated_destination = |found: Option<&[u8]>| {
                ["store", "storedist"].iter().any(|option| {
                    let places = (0..command.len() - 1).filter(|&at| lower(command, at) == *option);
                    let keys: Vec<_> = places.map(|at| &command[at + 1][..]).collect();
                    // An option's argument is no option, whatever it reads like.
                    let is_argument =
                        |at: usize| keys[at - 1].eq_ignore_ascii_case(option.as_bytes());
                    let last = (0..keys.len()).rfind(|&at| at == 0 || !is_argument(at));
                    keys.len() > 1 && found == last.map(|at| keys[at])
                })
            };
            head(case.ours) == head(case.theirs)
                && *source == theirs[0]
                && destinations.iter().zip(&theirs[1..]).all(|(ours, theirs)| {
                    ours == theirs
                        || is_repeated_destination(key(ours))
                            && elements(ours).get(1) == elements(theirs).get(1)
                })
        }
        _ => false,
    }
}

impl Catalogue {
    /// The elements of two lists, paired by their names. `None` unless each server lists only commands that it has,
    /// and both list the same ones of those that both have.
    fn pair_up<'a>(
        &self,
        ours: &'a [u8],
        theirs: &'a [u8],
        name_of: fn(&[u8]) -> Option<&[u8]>,
    ) -> Option<Vec<(&'a [u8], &'a [u8])>> {
        let common = |list: &'a [u8], own: &BTreeSet<String>, other: &BTreeSet<String>| {
            let mut by_name = BTreeMap::new();
            for element in elements(list) {
                let name = own.get(std::str::from_utf8(name_of(element)?).ok()?)?;
                if other.contains(name) && by_name.insert(name.clone(), element).is_some() {
                    return None;
                }
            }
            matches!(list[0], b'*' | b'~').then_some(by_name)
        };
        let is_same_type = ours[0] == theirs[0];
        let ours = common(ours, &self.ours, &self.theirs)?;
        let theirs = common(theirs, &self.theirs, &self.ours)?;
        (is_same_type && ours.keys().eq(theirs.keys()))
            .then(|| ours.into_values().zip(theirs.into_values()).collect())
    }

    fn describe_all_alike(&self, ours: &[u8], theirs: &[u8]) -> bool {
        let pairs = self.pair_up(ours, theirs, |command| bulk(elements(command).first()?));
        pairs.is_some_and(|pairs| pairs.iter().all(|pair| self.describe_alike(pair.0, pair.1)))
    }

    /// One element of the reply to `COMMAND INFO`.
    fn describe_alike(&self, ours: &[u8], theirs: &[u8]) -> bool {
        if ours == theirs || (ours, theirs) == (b"*-1\r\n", b"$-1\r\n") {
            return true;
        }
        let fields = elements(ours).into_iter().zip(elements(theirs));
        let name = elements(ours).first().and_then(|name| bulk(name)).unwrap_or_default();
        let is_alike = |(position, (ours, theirs)): (usize, (&[u8], &[u8]))| match position {
            _ if ours == theirs => true,
            _ if ours[0] != theirs[0] => false,
            2 => {
                let mut expected = elements(theirs);
                expected.retain(|flag| !flags_left_out(name).contains(flag));
                elements(ours) == expected
            }
            6 if matches!(name, b"wait" | b"waitaof") => {
                let mut categories = BTreeSet::from_iter(elements(ours));
                categories.insert(b"+@blocking\r\n")
                    && categories == BTreeSet::from_iter(elements(theirs))
            }
            7 if WITHOUT_TIPS.contains(&name) => &head(ours)[1..] == b"0",
            // Categories and tips are sets.
            6 | 7 => are_permutations(ours, theirs),
            8 => {
                let mut specifications = elements(ours).into_iter().zip(elements(theirs));
                head(ours) == head(theirs)
                    && specifications
                        .all(|(ours, theirs)| ours == theirs || lacks_only_notes(ours, theirs))
            }
            9 => self.describe_all_alike(ours, theirs),
            _ => false,
        };
        head(ours) == b"*10" && head(theirs) == b"*10" && fields.enumerate().all(is_alike)
    }
}

/// Of a key specification, whose notes are for people.
fn lacks_only_notes(ours: &[u8], theirs: &[u8]) -> bool {
    let [name, _, rest @ ..] = &elements(theirs)[..] else { return false };
    ours[0] == theirs[0] && bulk(name) == Some(b"notes") && elements(ours) == rest
}

//! The ACL permissions under which a script runs. The script's call carries them, so all replicas decide identically
//! whatever their nodes' user tables. Format: `schema/scripts.md`.

use std::cell::Cell;

use sunstar_base::ReplayRules;
use sunstar_base::call::{arguments_of, call_of, push_argument};
use sunstar_base::glob::{self, Budget};

use crate::rights::{self, AclPatterns, Denial, KeyAccess, Need};

/// The name that stands for the right to administer in a selector's list of commands.
pub const ADMIN_GRANT: &str = "@admin";

/// A user's name and ACL selectors.
#[derive(Debug)]
pub struct Grants<'a> {
    /// The user's name.
    pub user: &'a [u8],
    selectors: Vec<AclSelector<'a>>,
}

#[derive(Debug)]
struct AclSelector<'a> {
    /// The selector's command list, followed by its key and channel patterns.
    rules: Vec<&'a [u8]>,
    /// The pattern matching steps performed since the last `take_steps`.
    match_steps: Cell<u64>,
    version_rules: ReplayRules,
}

impl<'a> Grants<'a> {
    /// Decodes a user's name and the selectors that follow it. Malformed bytes grant nothing.
    pub fn read(bytes: &'a [u8], version_rules: ReplayRules) -> Self {
        let mut parts = arguments_of(bytes).unwrap_or_default().into_iter();
        let user = parts.next().unwrap_or_default();
        let selector = |rules| AclSelector { rules, match_steps: Cell::new(0), version_rules };
        Self { user, selectors: parts.filter_map(arguments_of).map(selector).collect() }
    }

    /// Encodes an ACL selector, storing only the shorter of `allowed` and `denied`. `patterns` are as in `ACL SETUSER`.
    pub fn push_selector(
        bytes: &mut Vec<u8>,
        allowed: &[String],
        denied: &[String],
        patterns: &[Vec<u8>],
    ) {
        let (sign, names) =
            if allowed.len() < denied.len() { ('+', allowed) } else { ('-', denied) };
        let commands = format!("{sign}{}", names.join(" ")).into_bytes();
        push_argument(bytes, &call_of([&commands].into_iter().chain(patterns)));
    }

    /// Checks that a single selector permits `command`, in lower case, and all the keys and channels in `needs`.
    ///
    /// # Errors
    /// The denial from the selector that came closest to permitting it.
    pub fn check<'n>(&self, command: &[u8], needs: &[Need<'n>]) -> Result<(), Denial<'n>> {
        let selectors = self.selectors.iter().filter(|selector| selector.permits(command));
        rights::check(selectors, &needs.iter().copied())
    }

    /// Takes the count of pattern matching steps since the last call.
    pub fn take_steps(&self) -> u64 {
        self.selectors.iter().map(|selector| selector.match_steps.take()).sum()
    }
}

impl AclSelector<'_> {
    fn glob_matches(&self, pattern: &[u8], name: &[u8]) -> bool {
        let mut count = |steps| {
            self.match_steps.set(self.match_steps.get() + steps);
            true
        };
        glob::matches_metered(pattern, name, &mut count) == Some(true)
    }

    fn permits(&self, command: &[u8]) -> bool {
        let [sign, names @ ..] = self.rules[0] else { return false };
        names.split(|&byte| byte == b' ').any(|name| name == command) == (*sign == b'+')
    }
}

impl AclPatterns for AclSelector<'_> {
    /// Checks whether an ACL pattern allows the key or channel access in `need`. The budget for pattern matching is
    /// unused, because the script's instruction limit already bounds that work.
    fn meet(&self, need: Need<'_>, _: &mut Budget) -> Option<bool> {
        let grants = |rule: &&[u8]| match (need, *rule) {
            (Need::Prefix(..), _) if !rights::ends_in_wildcard(rule) => false,
            (Need::Channel(name), [b'&', pattern @ ..])
            | (Need::Key(name, _) | Need::Prefix(name, _), [b'~', pattern @ ..]) => {
                self.glob_matches(pattern, name)
            }
            (
                Need::Key(key, wanted) | Need::Prefix(key, wanted),
                [b'%', only, b'~', pattern @ ..],
            ) => {
                let access = if *only == b'R' { KeyAccess::READ } else { KeyAccess::WRITE };
                access.covers(wanted) && self.glob_matches(pattern, key)
            }
            (Need::AllKeys(_), b"~*" | b"%R~*") => true,
            _ => false,
        };
        Some(self.rules[1..].iter().any(grants))
    }

    fn may_mark_restores(&self) -> bool {
        !self.version_rules.guards_restore_marker() || self.permits(ADMIN_GRANT.as_bytes())
    }
}

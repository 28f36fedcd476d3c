//! What a script may do in the name of its user. The script's call carries this, so all replicas judge alike whichever
//! table of users their nodes have. Format: `schema/scripts.md`.

use super::call::{arguments_of, call_of, push_argument};
use super::glob;

/// A user's selectors.
#[derive(Debug)]
pub struct Grants<'a> {
    /// The user's name.
    pub user: &'a [u8],
    selectors: Vec<Vec<&'a [u8]>>,
}

/// What a command needs besides the right to run.
#[derive(Clone, Copy, Debug)]
pub enum Need<'a> {
    /// A key, and what is done to it in the words of `COMMAND`.
    Key(&'a [u8], &'static str),
    /// To read any key.
    AllKeys,
    /// A channel to publish on.
    Channel(&'a [u8]),
}

impl<'a> Grants<'a> {
    /// Reads a user's name and the selectors behind it. Malformed bytes grant nothing.
    pub fn read(bytes: &'a [u8]) -> Self {
        let mut parts = arguments_of(bytes).unwrap_or_default().into_iter();
        Self {
            user: parts.next().unwrap_or_default(),
            selectors: parts.filter_map(arguments_of).collect(),
        }
    }

    /// Appends a selector. Only the shorter list of commands is kept. `patterns` are as in `ACL SETUSER`.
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

    /// Checks that one selector permits `command`, in lower case, and all that it needs.
    ///
    /// # Errors
    /// The need that is not met; `None` if the command itself is denied.
    pub fn check<'n>(&self, command: &[u8], needs: &[Need<'n>]) -> Result<(), Option<Need<'n>>> {
        let mut unmet = None;
        for selector in &self.selectors {
            if let [[sign, names @ ..], patterns @ ..] = &selector[..]
                && names.split(|&byte| byte == b' ').any(|name| name == command) == (*sign == b'+')
            {
                unmet = needs.iter().find(|need| !patterns.iter().any(|it| need.is_met_by(it)));
                if unmet.is_none() {
                    return Ok(());
                }
            }
        }
        Err(unmet.copied())
    }
}

impl Need<'_> {
    fn is_met_by(self, rule: &[u8]) -> bool {
        match (self, rule) {
            (Self::Channel(name), [b'&', pattern @ ..])
            | (Self::Key(name, _), [b'~', pattern @ ..]) => glob::matches(pattern, name),
            (Self::Key(key, access), [b'%', only, b'~', pattern @ ..]) => {
                let fits = if *only == b'R' {
                    access.starts_with("RO")
                } else {
                    !access.contains("access")
                };
                fits && glob::matches(pattern, key)
            }
            (Self::AllKeys, b"~*" | b"%R~*") => true,
            _ => false,
        }
    }
}

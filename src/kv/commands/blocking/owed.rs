//! Elements that are owed to waiting clients while several calls share one transaction.
//!
//! Waiters are served at its end, and not after each call. So no later call may take what an earlier one has brought.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_base::scope::Scope;
use sunstar_store::collection::Kind;

use super::lines::line_in;
use crate::calls::Outcome;
use crate::calls::failure::limit;
use crate::calls::keyspace::Keyspace;
use crate::calls::wait::line_of;

#[derive(Default)]
pub(crate) struct Owed {
    /// How many of the created keys it has looked at.
    seen: usize,
    /// Those that somebody waits for, by their lines.
    keys: BTreeMap<u64, Filled>,
}

struct Filled {
    kind: Kind,
    database: u8,
    key: Vec<u8>,
    length: usize,
}

impl Owed {
    /// After each call. Fails if that has taken an element; the gateway then runs the calls one by one.
    pub(crate) fn check(&mut self, space: &mut Keyspace<'_>) -> Outcome {
        for &(kind, database, ref key) in space.created.iter().skip(self.seen) {
            let line = line_of(kind, database, key);
            if line_in(space, line).is_some() {
                self.keys.entry(line).or_insert_with(|| Filled {
                    kind,
                    database,
                    key: key.clone(),
                    length: 0,
                });
            }
        }
        self.seen = space.created.len();
        for Filled { kind, database, key, length: before } in self.keys.values_mut() {
            let length = space.within(Slot::of_key(key), Scope::of(*database), |space| {
                space.collection(key, *kind).map_or(0, |it| it.len())
            });
            if length < std::mem::replace(before, length) {
                return Err(limit("TRYAGAIN a waiting client goes first".to_owned()));
            }
        }
        Ok(())
    }
}

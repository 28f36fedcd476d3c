//! The differences between the cluster versions that a node serves, with one named predicate (a *rule*) for each.
//!
//! Code asks for a rule by its name. It never compares version numbers, and never asks one rule in place of another
//! that happens to have the same version. So a search for a rule's name finds all that it governs, and nothing else.
//! `schema/README.md` describes each version in full, and `tests/architecture/versions.rs` enforces this.
//!
//! When a version is served no longer, its successor's rules move to `replay`.

use crate::ClusterVersion;

/// The rules of a cluster version that is served. The type hides the number, so code must ask for a rule by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules(pub(crate) ClusterVersion);

impl ClusterVersion {
    /// Returns the rules by which commands are served at this version.
    #[doc(hidden)]
    #[inline]
    pub const fn rules(self) -> Rules {
        Rules(self)
    }
}

impl Rules {
    /// The rules of the newest version that this build supports.
    pub const NEWEST: Self = ClusterVersion::NEWEST.rules();

    const fn version(self) -> ClusterVersion {
        self.0
    }
}

/// Defines each rule as a method of `$rules` that is true from the version under which it is listed.
macro_rules! rules {
    ($rules:ident: $($since:ident { $($(#[$doc:meta])* $name:ident,)* })*) => {
        impl $rules {
            $($(
                $(#[$doc])*
                #[inline]
                pub const fn $name(self) -> bool {
                    self.version().0 >= ClusterVersion::$since.0
                }
            )*)*
        }
    };
}
pub(crate) use rules;

rules! {
    Rules:
    TENTH {
        /// Cores with ports of their own are listed as nodes of Redis Cluster. Older nodes would list other masters.
        lists_core_ports,
        /// Whether a transaction aborts when one of its internal steps fails, instead of replying with that error.
        aborts_on_failed_steps,
        /// Whether a push only reserves its element for a blocked client, whose node must then take it.
        reserves_for_waiters,
        /// Whether a group refuses clients' commands on keys while a restore is unfinished.
        closes_while_restoring,
        /// Whether a stored reply is given only to the same user, for the same command.
        identifies_repeats,
        /// Whether a script's `PUBLISH` counts the subscribers of the node that received the script.
        counts_subscribers_in_scripts,
        /// Whether the table of users always has the cluster's key, and nodes of a closed cluster prove a secret.
        proves_peers,
        /// Whether an operation on whole sets walks its sources side by side, and is charged for that.
        merges_sets,
        /// Whether `RESTORE` builds a collection from all of its elements at once, and is charged for that.
        restores_in_one_piece,
        /// Whether a gateway that runs a call on copies of its keys reads those of several slots of a group at once.
        fetches_by_group,
        /// Whether `SWAPDB` renumbers the databases of 64 neighbouring slots with one record.
        swaps_pages,
        /// Whether every node answers `GLANCE`, which reads the whole keyspace in one step.
        has_glances,
    }
}

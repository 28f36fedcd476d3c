//! The rows of the command table, and the command IDs generated from them.
//!
//! ```text
//! HDEL("hdel", -3, [WRITE FAST], Safe, "2.0.0", "Removes fields.")
//!     { synopsis: "key field ...", keys: &[first(RW_DELETE)], event: Edit(hash("hdel")) }
//! ```
//!
//! A row is an id, then name, arity, flags, risk, Redis' version and summary. In braces follow the other fields of
//! [`Command`] that differ from the family's, and in brackets the rows of its subcommands.

mod prelude;

use crate::Command;

/// Generates a command family's table rows, its enum of IDs, and an [`Id`] constant for each command.
macro_rules! family {
    (
        $family:ident($ids:ident), $defaults:expr;
        $($id:ident $head:tt $fields:tt $([$($sub:ident $sub_head:tt $sub_fields:tt)*])?)*
    ) => {
        /// The command IDs of one family of commands, such as those on lists.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[expect(missing_docs, reason = "their rows describe them")]
        pub enum $ids {
            $($id, $($($sub,)*)?)*
        }

        #[expect(missing_docs, reason = "their rows describe them")]
        impl Id {
            $(
                pub const $id: Self = Self::$family($ids::$id);
                $($(pub const $sub: Self = Self::$family($ids::$sub);)*)?
            )*
        }

        const DEFAULTS: Command = $defaults;

        /// The command table entries of this family of commands, ordered by command ID.
        pub(super) static ROWS: &[Command] = &[$(
            family!(@row $id in $id with [$($($sub)*)?] $head $fields),
            $($(family!(@row $sub in $id with [] $sub_head $sub_fields),)*)?
        )*];
    };
    (
        @row $id:ident in $container:ident with [$($sub:ident)*]
        ($name:literal, $arity:literal, [$($flag:ident)*], $risk:ident, $since:literal, $summary:literal)
        { $($field:ident: $value:expr),* }
    ) => {
        Command {
            id: Id::$id,
            name: $name,
            arity: $arity,
            flags: DEFAULTS.flags$(.union(Flags::$flag))*,
            acl_risk: Risk::$risk,
            since_redis_version: $since,
            summary: $summary,
            subcommands: &[$(Id::$sub),*],
            container: Id::$container,
            $($field: $value,)*
            ..DEFAULTS
        }
        .with_derived_flags()
    };
}

mod bitmaps;
mod calls;
mod cluster;
mod connection;
mod feeds;
mod generic;
mod geo;
mod hashes;
mod hyperloglog;
mod keyspace;
mod lists;
mod pubsub;
mod scripting;
mod server;
mod sets;
mod sorted_sets;
mod streams;
mod strings;
mod transactions;

/// Generates the [`Id`] enum from the list of command families.
macro_rules! families {
    ($($family:ident($module:ident::$ids:ident))*) => {
        $(pub use $module::$ids;)*

        /// The ID of a command. Each has a constant, such as [`Id::GET`] or [`Id::CLIENT_LIST`], which also works as a
        /// pattern. The enum is exhaustive, so that a command without a handler does not compile.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[expect(missing_docs, reason = "each family's file describes it")]
        pub enum Id {
            $($family($ids),)*
        }

        enum Family {
            $($family,)*
        }

        pub(crate) const FAMILIES: &[&[Command]] = &[$($module::ROWS),*];

        impl Id {
            /// Returns the index of the command's family, and the command's index within that family.
            #[inline]
            const fn position(self) -> (usize, usize) {
                match self {
                    $(Self::$family(id) => (Family::$family as usize, id as usize),)*
                }
            }
        }
    };
}

families! {
    Bitmap(bitmaps::BitmapCommand)
    Feed(feeds::FeedCommand)
    Generic(generic::GenericCommand)
    Geo(geo::GeoCommand)
    Hash(hashes::HashCommand)
    HyperLogLog(hyperloglog::HyperLogLogCommand)
    List(lists::ListCommand)
    Set(sets::SetCommand)
    SortedSet(sorted_sets::SortedSetCommand)
    Stream(streams::StreamCommand)
    String(strings::StringCommand)
    // The command families above are forwarded unchanged to the Raft group that owns their keys.
    Call(calls::CallCommand)
    // The command families below are executed by the gateway, not forwarded unchanged to a Raft group.
    Cluster(cluster::ClusterCommand)
    Connection(connection::ConnectionCommand)
    Keyspace(keyspace::KeyspaceCommand)
    PubSub(pubsub::PubSubCommand)
    Scripting(scripting::ScriptingCommand)
    Server(server::ServerCommand)
    Transaction(transactions::TransactionCommand)
}

/// The index of each family's first row, followed by the total number of rows.
const FAMILY_OFFSETS: [usize; FAMILIES.len() + 1] = {
    let (mut offsets, mut family) = ([0; _], 0);
    while family < FAMILIES.len() {
        offsets[family + 1] = offsets[family] + FAMILIES[family].len();
        family += 1;
    }
    offsets
};

impl Id {
    /// The total number of command IDs.
    pub const COUNT: usize = FAMILY_OFFSETS[FAMILIES.len()];

    /// Returns the command's table row.
    #[inline]
    pub const fn command(self) -> &'static Command {
        let (family, row) = self.position();
        &FAMILIES[family][row]
    }

    /// Returns a unique index below [`COUNT`](Self::COUNT), for in-memory arrays.
    #[inline]
    pub const fn index(self) -> usize {
        let (family, row) = self.position();
        FAMILY_OFFSETS[family] + row
    }

    /// Returns whether the command is executed unchanged by the group that owns its keys.
    #[inline]
    pub const fn is_keyed(self) -> bool {
        self.position().0 < Family::Call as usize
    }
}

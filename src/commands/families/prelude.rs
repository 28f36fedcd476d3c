//! The vocabulary of rows.

pub(super) use sunstar_base::ClusterVersion;

pub(super) use crate::Event::{
    Always, Append, Both, ByOptions, Edit, Named, Rename, Replace, Silent, Store, StoreEach,
    Transfer,
};
pub(super) use crate::InScripts::{NotAllowed, Runs, RunsAs, Unknown};
pub(super) use crate::event::{generic, hash, list, set, sorted_set, stream, string};
pub(super) use crate::{
    Access, Categories, Channels, Command, Event, Flags, Id, Keys, Risk, Search, Tip,
};

pub(super) const RO: Access = Access::RO;
pub(super) const RO_ACCESS: Access = RO.union(Access::ACCESS);
pub(super) const RW_ACCESS: Access = Access::RW.union(Access::ACCESS);
pub(super) const RW_ACCESS_UPDATE: Access = RW_ACCESS.union(Access::UPDATE);
pub(super) const RW_ACCESS_INSERT: Access = RW_ACCESS.union(Access::INSERT);
pub(super) const RW_ACCESS_DELETE: Access = RW_ACCESS.union(Access::DELETE);
pub(super) const RW_UPDATE: Access = Access::RW.union(Access::UPDATE);
pub(super) const RW_INSERT: Access = Access::RW.union(Access::INSERT);
pub(super) const RW_DELETE: Access = Access::RW.union(Access::DELETE);
pub(super) const OW_UPDATE: Access = Access::OW.union(Access::UPDATE);
pub(super) const OW_INSERT: Access = Access::OW.union(Access::INSERT);
pub(super) const RM_DELETE: Access = Access::RM.union(Access::DELETE);
pub(super) const VARIABLE: Access = RW_ACCESS_UPDATE.union(Access::VARIABLE_FLAGS);

pub(super) const NONDETERMINISTIC: Tip = Tip("nondeterministic_output");
pub(super) const UNORDERED: Tip = Tip("nondeterministic_output_order");
pub(super) const ALL_NODES: Tip = Tip("request_policy:all_nodes");
pub(super) const ALL_SHARDS: Tip = Tip("request_policy:all_shards");
pub(super) const MULTI_SHARD: Tip = Tip("request_policy:multi_shard");
pub(super) const SPECIAL_REQUEST: Tip = Tip("request_policy:special");
pub(super) const ALL_SUCCEEDED: Tip = Tip("response_policy:all_succeeded");
pub(super) const ONE_SUCCEEDED: Tip = Tip("response_policy:one_succeeded");
pub(super) const AGG_AND: Tip = Tip("response_policy:agg_logical_and");
pub(super) const AGG_MIN: Tip = Tip("response_policy:agg_min");
pub(super) const AGG_SUM: Tip = Tip("response_policy:agg_sum");
pub(super) const SPECIAL_RESPONSE: Tip = Tip("response_policy:special");

/// The first argument.
pub(super) const fn first(access: Access) -> Keys {
    Keys::range(1, 1, access)
}

/// The second argument.
pub(super) const fn second(access: Access) -> Keys {
    Keys::range(2, 2, access)
}

/// All arguments from `position` on.
pub(super) const fn from(position: i32, access: Access) -> Keys {
    Keys::range(position, -1, access)
}

/// The first of each pair of arguments.
pub(super) const fn pairs(access: Access) -> Keys {
    Keys { step: 2, ..from(1, access) }
}

/// The argument at `position` says how many keys follow it.
pub(super) const fn counted(position: i32, access: Access) -> Keys {
    searched(Search::Counted, position, access)
}

/// The keys that `search` finds from `position` on.
pub(super) const fn searched(search: Search, position: i32, access: Access) -> Keys {
    Keys { search, ..Keys::range(position, position, access) }
}

/// Whether an argument is one of these options, in any case.
pub(super) fn is(argument: &[u8], options: &[&str]) -> bool {
    options.iter().any(|option| argument.eq_ignore_ascii_case(option.as_bytes()))
}

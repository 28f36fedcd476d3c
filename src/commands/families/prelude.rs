//! The imports, constants and helpers used in the rows of the command table.

pub(super) use sunstar_base::ClusterVersion;

pub(super) use crate::BehaviorInScripts::{Allowed, NotAllowed, ReplacedByCommand, UnknownCommand};
pub(super) use crate::KeyspaceEventRule::{
    ChosenByArguments, ChosenByHandler, EmitAsNewKey, EmitEvenIfUnchanged, EmitForTwoKeys,
    EmitOrDel, EmitPerArg, EmitPerChangedKey, NoEvent, Rename, StreamAppend, TwoEvents,
};
pub(super) use crate::event::{generic, hash, list, set, sorted_set, stream, string};
pub(super) use crate::{
    Access, Categories, ChannelArgs, Command, CommandTip, Flags, Id, KeySearchMethod, KeySpec,
    KeyspaceEventRule, Risk,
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
pub(super) const RW_VARIABLE_FLAGS: Access = RW_ACCESS_UPDATE.union(Access::VARIABLE_FLAGS);

pub(super) const NONDETERMINISTIC: CommandTip = CommandTip("nondeterministic_output");
pub(super) const UNORDERED_OUTPUT_TIP: CommandTip = CommandTip("nondeterministic_output_order");
pub(super) const ALL_NODES: CommandTip = CommandTip("request_policy:all_nodes");
pub(super) const ALL_SHARDS: CommandTip = CommandTip("request_policy:all_shards");
pub(super) const MULTI_SHARD: CommandTip = CommandTip("request_policy:multi_shard");
pub(super) const SPECIAL_REQUEST_TIP: CommandTip = CommandTip("request_policy:special");
pub(super) const ALL_SUCCEEDED: CommandTip = CommandTip("response_policy:all_succeeded");
pub(super) const ONE_SUCCEEDED: CommandTip = CommandTip("response_policy:one_succeeded");
pub(super) const AND_OF_REPLIES_TIP: CommandTip = CommandTip("response_policy:agg_logical_and");
pub(super) const MIN_OF_REPLIES_TIP: CommandTip = CommandTip("response_policy:agg_min");
pub(super) const SUM_OF_REPLIES_TIP: CommandTip = CommandTip("response_policy:agg_sum");
pub(super) const SPECIAL_RESPONSE_TIP: CommandTip = CommandTip("response_policy:special");

/// Specifies that the first argument is the key.
pub(super) const fn first(access: Access) -> KeySpec {
    KeySpec::range(1, 1, access)
}

/// Specifies that the second argument is the key.
pub(super) const fn key_in_second_argument(access: Access) -> KeySpec {
    KeySpec::range(2, 2, access)
}

/// Specifies that all arguments from `position` on are keys.
pub(super) const fn keys_from_position(position: i32, access: Access) -> KeySpec {
    KeySpec::range(position, -1, access)
}

/// Specifies that the first of each pair of arguments is a key.
pub(super) const fn key_value_pairs(access: Access) -> KeySpec {
    KeySpec { step: 2, ..keys_from_position(1, access) }
}

/// Specifies that the argument at `position` is the number of keys that follow it.
pub(super) const fn counted_keys(position: i32, access: Access) -> KeySpec {
    key_spec_with_search(KeySearchMethod::NumKeysArgument, position, access)
}

/// Returns a key specification whose keys are located by the method `search`, from argument `position` on.
pub(super) const fn key_spec_with_search(
    search: KeySearchMethod,
    position: i32,
    access: Access,
) -> KeySpec {
    KeySpec { search, ..KeySpec::range(position, position, access) }
}

/// Returns whether `argument` equals one of `options`, ignoring case.
pub(super) fn is_one_of(argument: &[u8], options: &[&str]) -> bool {
    options.iter().any(|option| argument.eq_ignore_ascii_case(option.as_bytes()))
}

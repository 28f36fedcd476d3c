//! Shard map helpers: the encoding, re-exported from `wire`, and a group's initial Raft configuration.

use sunstar_placement::GroupInfo;
use sunstar_raft::Configuration;

pub use sunstar_wire::placement::{
    MapBytesError, author_of_command, decode_answer, decode_command, decode_map, decode_master,
    encode_answer, encode_command, encode_command_with_author, encode_map, encode_master,
};

/// Returns the configuration of a group that has no log yet: its founding members.
pub(crate) fn first_configuration(info: &GroupInfo) -> Configuration {
    let founders = Configuration::new(info.founders.iter().copied());
    Configuration { incarnations: info.incarnations.clone(), ..founders }
}

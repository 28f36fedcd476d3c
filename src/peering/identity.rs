//! A cluster's identity: drawn at random when the cluster is founded, and yet tied to its founding settings.
//!
//! The random half tells apart two clusters that were founded with the same settings. The other half is a checksum of
//! the random half and the settings, so a node can tell from an identity alone whether the cluster has its name and
//! first nodes, and with how many groups it began. Format: `schema/superblock.md`.

use sunstar_base::collections::ColdSort;
use sunstar_base::{ClusterId, NodeId, SLOT_COUNT};

/// A hash of a cluster's name and first nodes. Data directories depend on it, so it never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundingConfigHash(Fnv);

impl FoundingConfigHash {
    /// Hashes the cluster's `name` and its initial `nodes`, each with its peer address, in any order.
    pub fn new(name: &str, nodes: &[(NodeId, &str)]) -> Self {
        let mut nodes = nodes.to_vec();
        nodes.cold_sort();
        let add = |hash: Fnv, (id, address): (NodeId, &str)| {
            hash.add_field(&id.0.to_le_bytes()).add_field(address.as_bytes())
        };
        Self(nodes.into_iter().fold(Fnv::OFFSET_BASIS.add_field(name.as_bytes()), add))
    }

    /// The identity of a new cluster. Never zero, which means "any" in handshakes.
    pub fn random_id(self, groups: u32, random: u32) -> ClusterId {
        let random = random.max(1);
        let check =
            self.0.add_field(&groups.to_le_bytes()).add_field(&random.to_le_bytes()).0 >> 32;
        ClusterId(u64::from(random) << 32 | check)
    }

    /// The identity of a cluster that was founded before cluster version 6. It follows from the settings alone.
    pub fn derived_cluster_id(self, groups: u32) -> ClusterId {
        ClusterId(self.0.add_field(&groups.to_le_bytes()).0.max(1))
    }

    /// Returns the initial number of groups of `cluster`, if its ID matches this cluster name and these initial nodes.
    pub fn initial_group_count(self, cluster: ClusterId) -> Option<u32> {
        let random = u32::try_from(cluster.0 >> 32).expect("half of the bits");
        (1..=u32::from(SLOT_COUNT)).find(|&groups| {
            self.random_id(groups, random) == cluster || self.derived_cluster_id(groups) == cluster
        })
    }

    /// Whether `cluster` is a randomly drawn ID for these founding settings, as opposed to their deterministic ID.
    pub(crate) fn is_random_cluster_id(self, cluster: ClusterId) -> bool {
        self.initial_group_count(cluster)
            .is_some_and(|groups| self.derived_cluster_id(groups) != cluster)
    }
}

/// FNV-1a, 64 bits.
///
/// Source: Fowler, Noll, Vo; draft-eastlake-fnv, section 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fnv(u64);

impl Fnv {
    const OFFSET_BASIS: Self = Self(0xcbf2_9ce4_8422_2325);

    /// Hashes a field with its length as a prefix, so that field boundaries are unambiguous.
    fn add_field(self, field: &[u8]) -> Self {
        let length = (field.len() as u64).to_le_bytes();
        let add = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        Self(length.iter().chain(field).fold(self.0, add))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [(NodeId, &str); 2] = [(NodeId(1), "a:1"), (NodeId(2), "b:1")];

    /// Existing data directories store these IDs, so they must never change.
    #[test]
    fn identities_do_not_change_from_release_to_release() {
        let founders = FoundingConfigHash::new("sunstar", &NODES);
        assert_eq!(founders, FoundingConfigHash::new("sunstar", &[NODES[1], NODES[0]]));
        assert_eq!(founders.derived_cluster_id(2), ClusterId(15_293_610_326_011_907_914));
        assert_eq!(founders.random_id(2, 0xc0ff_ee00), ClusterId(0xc0ff_ee00_e5f5_77c5));
    }

    #[test]
    fn an_identity_fits_only_its_own_founders_and_names_its_groups() {
        let ours = FoundingConfigHash::new("sunstar", &NODES);
        let others = [
            FoundingConfigHash::new("other", &NODES),
            FoundingConfigHash::new("sunstar", &NODES[..1]),
            FoundingConfigHash::new("sunstar", &[(NodeId(1), "a:12"), NODES[1]]),
        ];
        for groups in [1, 6, u32::from(SLOT_COUNT)] {
            let [derived, one, another] = [
                ours.derived_cluster_id(groups),
                ours.random_id(groups, 0),
                ours.random_id(groups, 2),
            ];
            assert!(
                one != another
                    && ours.is_random_cluster_id(one)
                    && !ours.is_random_cluster_id(derived)
            );
            for cluster in [derived, one, another] {
                assert_eq!(ours.initial_group_count(cluster), Some(groups));
                assert_eq!(others.map(|other| other.initial_group_count(cluster)), [None; 3]);
            }
        }
    }
}

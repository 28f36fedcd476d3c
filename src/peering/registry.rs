//! Stores which incarnation of a node is accepted before anything relies on it.
//!
//! While the disk is full nothing new is accepted: the node is refused and retries.

use sunstar_base::{Incarnation, NodeId, Time};
use sunstar_wire::handshake::Replaced;

use crate::incarnations::{IncarnationMismatch, IncarnationRecord, PeerIncarnationTable};

/// The file with the peers' accepted data directory IDs. It changes only rarely, so a write is allowed to block.
pub trait IncarnationFile {
    /// Replaces the file durably. Returns `false`, and leaves it unchanged, if the disk is full.
    fn store(&mut self, text: &str) -> bool;
}

/// The accepted incarnations (data directory IDs) of other nodes, persisted on disk.
#[derive(Debug)]
pub(super) struct IncarnationStore {
    incarnations: PeerIncarnationTable,
    /// Whether the last write failed on a full disk, so that the failure is logged only once.
    is_disk_full: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotAdmitted {
    /// The node is known with a different incarnation.
    #[error(transparent)]
    OtherIncarnation(#[from] IncarnationMismatch),
    /// The node's incarnation cannot be stored, because the disk is full.
    #[error(transparent)]
    DiskFull(#[from] NoSpace),
}

/// A node's incarnation cannot be stored, because the disk is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the disk of the node that was asked is full, and it must take note of {node}'s incarnation \
     first: make room there; it is tried again by itself"
)]
pub struct NoSpace {
    node: NodeId,
}

impl IncarnationStore {
    pub(super) const fn new(incarnations: PeerIncarnationTable) -> Self {
        Self { incarnations, is_disk_full: false }
    }

    pub(super) const fn incarnations(&self) -> &PeerIncarnationTable {
        &self.incarnations
    }

    /// Checks that `incarnation` is the data directory ID on record for `node`. Stores it if the node has none yet.
    pub(super) fn admit(
        &mut self,
        now: Time,
        node: NodeId,
        incarnation: Incarnation,
        store: &mut dyn IncarnationFile,
    ) -> Result<(), NotAdmitted> {
        let Some(first) = self.incarnations.admit(now, node, incarnation)? else { return Ok(()) };
        Ok(self.accept(node, first, store)?)
    }

    /// Accepts `incarnation` as a replacement at Unix time `second`. Returns whether anything changed.
    pub(super) fn replace(
        &mut self,
        second: u64,
        node: NodeId,
        incarnation: Incarnation,
        store: &mut dyn IncarnationFile,
    ) -> Result<bool, NoSpace> {
        let record = self.incarnations.replacement_record(second, node, incarnation);
        record.map_or(Ok(false), |known| self.accept(node, known, store).map(|()| true))
    }

    /// Stores a peer's report that a node's disk was replaced. Returns whether it is new, as every ping repeats it.
    pub(super) fn merge(&mut self, reported: &Replaced, store: &mut dyn IncarnationFile) -> bool {
        let newer = self.incarnations.replacement_if_newer(reported);
        let Some((known, changes)) = newer else { return false };
        self.accept(reported.node, known, store).is_ok() && changes
    }

    fn accept(
        &mut self,
        node: NodeId,
        known: IncarnationRecord,
        store: &mut dyn IncarnationFile,
    ) -> Result<(), NoSpace> {
        let mut changed = self.incarnations.clone();
        changed.accept(node, known);
        if store.store(&changed.to_string()) {
            *self = Self::new(changed);
            return Ok(());
        }
        if !std::mem::replace(&mut self.is_disk_full, true) {
            tracing::warn!(%node, "the disk is full: who the node is cannot be noted");
        }
        Err(NoSpace { node })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use sunstar_base::Micros;

    use super::*;
    use crate::{REFUSED_INCARNATION_TTL, REFUSED_INCARNATIONS_MAX};

    const N2: NodeId = NodeId(2);
    const NOW: Time = Time(1_000_000);

    /// A disk with one file.
    #[derive(Default)]
    pub(crate) struct Disk {
        pub(crate) file_contents: String,
        pub(crate) is_full: bool,
    }

    impl IncarnationFile for Disk {
        fn store(&mut self, text: &str) -> bool {
            if !self.is_full {
                text.clone_into(&mut self.file_contents);
            }
            !self.is_full
        }
    }

    fn open_registry(disk: &Disk) -> IncarnationStore {
        let table = PeerIncarnationTable::parse(&disk.file_contents).expect("what was stored");
        IncarnationStore::new(table)
    }

    /// Returns a new registry that has met only n2, as `incarnation`.
    fn registry_with_n2(incarnation: u64, disk: &mut Disk) -> IncarnationStore {
        let mut registry = open_registry(&Disk::default());
        registry.admit(NOW, N2, Incarnation(incarnation), disk).expect("the first");
        registry
    }

    fn replaced(incarnation: u64, generation: u64) -> Replaced {
        Replaced { node: N2, incarnation: Incarnation(incarnation), generation }
    }

    #[test]
    fn an_incarnation_once_seen_is_the_only_one_until_it_is_replaced() {
        let disk = &mut Disk::default();
        let mut registry = open_registry(disk);
        assert_eq!(registry.admit(NOW, N2, Incarnation(0xA), disk), Ok(()));
        assert_eq!(registry.admit(NOW, NodeId(3), Incarnation(0xB), disk), Ok(()));
        assert_eq!(registry.admit(NOW, N2, Incarnation(0xA), disk), Ok(()));

        let mut reopened = open_registry(disk);
        let error = reopened.admit(NOW, N2, Incarnation(0xC), disk).expect_err("another disk");
        let (known, claimed) = (Incarnation(0xA), Incarnation(0xC));
        let other = IncarnationMismatch { node: N2, known, claimed };
        assert_eq!(error, NotAdmitted::OtherIncarnation(other));
        assert_eq!(reopened.admit(NOW, NodeId(3), Incarnation(0xB), disk), Ok(()));
        assert!(reopened.incarnations.is_unreplaced(N2));
        assert_eq!(reopened.incarnations.replacements(), []);

        assert_eq!(reopened.replace(1, N2, Incarnation(0xC), disk), Ok(true));
        assert_eq!(reopened.replace(1, N2, Incarnation(0xC), disk), Ok(false), "it counts already");
        let mut reopened = open_registry(disk);
        assert_eq!(reopened.admit(NOW, N2, Incarnation(0xC), disk), Ok(()));
        let old_disk = reopened.admit(NOW, N2, Incarnation(0xA), disk);
        old_disk.expect_err("the old disk is refused for ever");
        assert!(!reopened.incarnations.is_unreplaced(N2));
        assert_eq!(reopened.incarnations.replacements(), [replaced(0xC, 1)]);
    }

    #[test]
    fn the_higher_generation_wins() {
        let disk = &mut Disk::default();
        let mut registry = registry_with_n2(0xA, disk);
        assert!(!registry.merge(&replaced(0xF, 0), disk), "generation 0 replaces nothing");
        assert!(registry.merge(&replaced(0xC, 2), disk));
        assert!(
            !registry.merge(&replaced(0xF, 1), disk) && !registry.merge(&replaced(0xC, 2), disk)
        );
        assert!(!registry.merge(&replaced(0xB, 2), disk));
        assert!(registry.merge(&replaced(0xD, 2), disk), "one wins");
        assert_eq!(registry.replace(1, N2, Incarnation(0xE), disk), Ok(true));
        let replacements = registry.incarnations.replacements();
        assert_eq!(replacements, [replaced(0xE, 3)], "despite an early clock");
        assert!(!registry.merge(&replaced(0xE, 4), disk), "the same one, let in elsewhere too");
        assert_eq!(registry.incarnations.replacements(), [replaced(0xE, 4)]);
        // A peer's disk may have been replaced before first contact. A report of that must clear `is_unreplaced`.
        let disk = &mut Disk::default();
        let mut registry = registry_with_n2(0xE, disk);
        assert!(registry.incarnations.is_unreplaced(N2));
        assert!(registry.merge(&replaced(0xE, 3), disk));
        assert!(!registry.incarnations.is_unreplaced(N2));
    }

    /// One node admits incarnation 0xE for n2, and fails before announcing it. The others later admit 0xC instead.
    #[test]
    fn an_unannounced_incarnation_is_overridden_by_one_admitted_later() {
        let disk = &mut Disk::default();
        let (mut lost, mut other) = (registry_with_n2(0xA, disk), registry_with_n2(0xA, disk));
        assert_eq!(lost.replace(1_700_000_000, N2, Incarnation(0xE), disk), Ok(true));
        let mut back = open_registry(disk);
        assert_eq!(other.replace(1_700_000_600, N2, Incarnation(0xC), disk), Ok(true));
        assert!(!other.merge(&back.incarnations.replacements()[0], disk), "it is not believed");
        assert!(back.merge(&other.incarnations.replacements()[0], disk), "it is told");
        assert_eq!(back.admit(NOW, N2, Incarnation(0xC), disk), Ok(()));
        assert!(back.admit(NOW, N2, Incarnation(0xE), disk).is_err());
    }

    #[test]
    fn rejected_incarnations_are_listed_while_they_retry() {
        let disk = &mut Disk::default();
        let mut registry = registry_with_n2(0xA, disk);
        let refused =
            |registry: &IncarnationStore, at| registry.incarnations.refused(at).collect::<Vec<_>>();
        for number in 1..200 {
            registry.admit(NOW, N2, Incarnation(0x100 + number), disk).expect_err("another disk");
        }
        let later = NOW + REFUSED_INCARNATION_TTL + Micros(1);
        registry.admit(later, N2, Incarnation(0xC), disk).expect_err("another disk");
        assert_eq!(refused(&registry, later), [(N2, Incarnation(0xC))]);
        assert!(refused(&registry, NOW).len() <= REFUSED_INCARNATIONS_MAX);
        assert_eq!(registry.replace(1, N2, Incarnation(0xC), disk), Ok(true));
        assert_eq!(refused(&registry, later), []);
    }

    #[test]
    fn no_incarnation_is_accepted_while_the_disk_is_full() {
        let disk = &mut Disk::default();
        let mut registry = registry_with_n2(0xA, disk);
        disk.is_full = true;
        let n3 = NodeId(3);
        let error = registry.admit(NOW, n3, Incarnation(0xB), disk).expect_err("no room");
        assert_eq!(error, NotAdmitted::DiskFull(NoSpace { node: n3 }));
        assert!(error.to_string().contains("make room"), "{error}");
        assert_eq!(registry.incarnations.known(n3), None);
        assert_eq!(registry.replace(1, N2, Incarnation(0xC), disk), Err(NoSpace { node: N2 }));
        assert!(!registry.merge(&replaced(0xC, 1), disk), "it is told again");
        let reopened = open_registry(disk);
        assert_eq!(reopened.incarnations.known(N2), registry.incarnations.known(N2));
        assert_eq!(reopened.incarnations.known(n3), None);
        assert_eq!(registry.incarnations.known(N2).map(|known| known.incarnation.0), Some(0xA));

        disk.is_full = false;
        registry.admit(NOW, n3, Incarnation(0xB), disk).expect("there is room");
        assert!(registry.merge(&replaced(0xC, 1), disk));
        let reopened = open_registry(disk);
        assert_eq!(reopened.incarnations.to_string(), registry.incarnations.to_string());
    }
}

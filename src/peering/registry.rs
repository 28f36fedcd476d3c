//! Stores which incarnation of a node is accepted before anything relies on it.
//!
//! While the disk is full nothing new is accepted: the node is refused and calls again.

use sunstar_base::{Incarnation, NodeId, Time};
use sunstar_wire::handshake::Replaced;

use crate::incarnations::{Incarnations, Known, OtherIncarnation};

/// The file of accepted incarnations. It changes a few times in a node's life, so writing it may block.
pub trait Store {
    /// Replaces the file durably. Returns `false`, and leaves it unchanged, if the disk is full.
    fn store(&mut self, text: &str) -> bool;
}

/// The incarnations that are stored.
#[derive(Debug)]
pub(super) struct Registry {
    incarnations: Incarnations,
    /// The last write found no room. That is logged only once.
    is_full: bool,
}

/// Why a node is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotAdmitted {
    /// It has a known name and another disk.
    #[error(transparent)]
    OtherIncarnation(#[from] OtherIncarnation),
    /// Who it is cannot be noted.
    #[error(transparent)]
    NoRoom(#[from] NoRoom),
}

/// The disk has no room for a note of who a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the disk of the node that was asked is full, and it must take note of {node}'s incarnation \
     first: make room there; it is tried again by itself"
)]
pub struct NoRoom {
    node: NodeId,
}

impl Registry {
    pub(super) const fn new(incarnations: Incarnations) -> Self {
        Self { incarnations, is_full: false }
    }

    pub(super) const fn incarnations(&self) -> &Incarnations {
        &self.incarnations
    }

    /// Checks that `incarnation` is the accepted one. The first one met is accepted.
    pub(super) fn admit(
        &mut self,
        now: Time,
        node: NodeId,
        incarnation: Incarnation,
        store: &mut dyn Store,
    ) -> Result<(), NotAdmitted> {
        match self.incarnations.admit(now, node, incarnation)? {
            None => Ok(()),
            Some(first) => Ok(self.accept(node, first, store)?),
        }
    }

    /// Accepts `incarnation` at `second` since 1970. Returns whether that is a change.
    pub(super) fn replace(
        &mut self,
        second: u64,
        node: NodeId,
        incarnation: Incarnation,
        store: &mut dyn Store,
    ) -> Result<bool, NoRoom> {
        match self.incarnations.replacement(second, node, incarnation) {
            None => Ok(false),
            Some(known) => self.accept(node, known, store).map(|()| true),
        }
    }

    /// Takes another node's word for a replacement. Returns whether that is a change; every ping repeats it.
    pub(super) fn learn(&mut self, told: &Replaced, store: &mut dyn Store) -> bool {
        let Some((known, changes)) = self.incarnations.news(told) else { return false };
        self.accept(told.node, known, store).is_ok() && changes
    }

    fn accept(&mut self, node: NodeId, known: Known, store: &mut dyn Store) -> Result<(), NoRoom> {
        let mut changed = self.incarnations.clone();
        changed.believe(node, known);
        if store.store(&changed.to_string()) {
            *self = Self::new(changed);
            return Ok(());
        }
        if !std::mem::replace(&mut self.is_full, true) {
            tracing::warn!(%node, "the disk is full: who the node is cannot be noted");
        }
        Err(NoRoom { node })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use sunstar_base::Micros;

    use super::*;
    use crate::{REFUSED_FOR, REFUSED_MAX};

    const N2: NodeId = NodeId(2);
    const NOW: Time = Time(1_000_000);

    /// A disk with one file.
    #[derive(Default)]
    pub(crate) struct Disk {
        pub(crate) text: String,
        pub(crate) is_full: bool,
    }

    impl Store for Disk {
        fn store(&mut self, text: &str) -> bool {
            if !self.is_full {
                text.clone_into(&mut self.text);
            }
            !self.is_full
        }
    }

    fn open(disk: &Disk) -> Registry {
        Registry::new(Incarnations::parse(&disk.text).expect("what was stored"))
    }

    fn told(incarnation: u64, generation: u64) -> Replaced {
        Replaced { node: N2, incarnation: Incarnation(incarnation), generation }
    }

    #[test]
    fn an_incarnation_once_seen_is_the_only_one_until_it_is_replaced() {
        let disk = &mut Disk::default();
        let mut registry = open(disk);
        assert_eq!(registry.admit(NOW, NodeId(2), Incarnation(0xA), disk), Ok(()));
        assert_eq!(registry.admit(NOW, NodeId(3), Incarnation(0xB), disk), Ok(()));
        assert_eq!(registry.admit(NOW, NodeId(2), Incarnation(0xA), disk), Ok(()));

        let mut reopened = open(disk);
        let error =
            reopened.admit(NOW, NodeId(2), Incarnation(0xC), disk).expect_err("another disk");
        let (known, claimed) = (Incarnation(0xA), Incarnation(0xC));
        let other = OtherIncarnation { node: N2, known, claimed };
        assert_eq!(error, NotAdmitted::OtherIncarnation(other));
        assert_eq!(reopened.admit(NOW, NodeId(3), Incarnation(0xB), disk), Ok(()));
        assert!(reopened.incarnations.is_first(N2) && reopened.incarnations.replaced().is_empty());

        assert_eq!(reopened.replace(1, N2, Incarnation(0xC), disk), Ok(true));
        assert_eq!(reopened.replace(1, N2, Incarnation(0xC), disk), Ok(false), "it counts already");
        let mut reopened = open(disk);
        assert_eq!(reopened.admit(NOW, NodeId(2), Incarnation(0xC), disk), Ok(()));
        assert!(
            reopened.admit(NOW, NodeId(2), Incarnation(0xA), disk).is_err(),
            "the old disk is refused for ever"
        );
        assert_eq!(
            (reopened.incarnations.is_first(N2), reopened.incarnations.replaced()),
            (false, vec![told(0xC, 1)])
        );
    }

    #[test]
    fn the_higher_generation_holds() {
        let disk = &mut Disk::default();
        let mut registry = open(disk);
        registry.admit(NOW, N2, Incarnation(0xA), disk).expect("the first");
        assert!(!registry.learn(&told(0xF, 0), disk), "who met it first elsewhere does not matter");
        assert!(registry.learn(&told(0xC, 2), disk));
        assert!(!registry.learn(&told(0xF, 1), disk) && !registry.learn(&told(0xC, 2), disk));
        assert!(
            !registry.learn(&told(0xB, 2), disk) && registry.learn(&told(0xD, 2), disk),
            "one wins"
        );
        assert_eq!(registry.replace(1, N2, Incarnation(0xE), disk), Ok(true));
        assert_eq!(
            registry.incarnations.replaced(),
            [told(0xE, 3)],
            "however early it is by this clock"
        );
        assert!(!registry.learn(&told(0xE, 4), disk), "the same one, let in elsewhere too");
        assert_eq!(registry.incarnations.replaced(), [told(0xE, 4)]);
        // What everybody meets first may have been replaced before.
        let disk = &mut Disk::default();
        let mut registry = open(disk);
        registry.admit(NOW, N2, Incarnation(0xE), disk).expect("the first");
        assert!(
            registry.incarnations.is_first(N2)
                && registry.learn(&told(0xE, 3), disk)
                && !registry.incarnations.is_first(N2)
        );
    }

    /// The first node let 0xE in, and was lost before it told anybody. Without it 0xC was let in later.
    #[test]
    fn one_that_told_nobody_does_not_refuse_the_next_for_ever() {
        let disk = &mut Disk::default();
        let (mut lost, mut other) = (open(disk), open(disk));
        for registry in [&mut lost, &mut other] {
            registry.admit(NOW, N2, Incarnation(0xA), disk).expect("the first");
        }
        assert_eq!(lost.replace(1_700_000_000, N2, Incarnation(0xE), disk), Ok(true));
        let mut back = open(disk);
        assert_eq!(other.replace(1_700_000_600, N2, Incarnation(0xC), disk), Ok(true));
        assert!(!other.learn(&back.incarnations.replaced()[0], disk), "it is not believed");
        assert!(back.learn(&other.incarnations.replaced()[0], disk), "it is told");
        assert_eq!(back.admit(NOW, N2, Incarnation(0xC), disk), Ok(()));
        assert!(back.admit(NOW, N2, Incarnation(0xE), disk).is_err());
    }

    #[test]
    fn the_refused_are_named_while_they_try() {
        let disk = &mut Disk::default();
        let mut registry = open(disk);
        registry.admit(NOW, N2, Incarnation(0xA), disk).expect("the first");
        let refused =
            |registry: &Registry, at| registry.incarnations.refused(at).collect::<Vec<_>>();
        for number in 1..200 {
            registry.admit(NOW, N2, Incarnation(0x100 + number), disk).expect_err("another disk");
        }
        let later = NOW + REFUSED_FOR + Micros(1);
        registry.admit(later, N2, Incarnation(0xC), disk).expect_err("another disk");
        assert_eq!(refused(&registry, later), [(N2, Incarnation(0xC))]);
        assert!(refused(&registry, NOW).len() <= REFUSED_MAX);
        assert_eq!(registry.replace(1, N2, Incarnation(0xC), disk), Ok(true));
        assert_eq!(refused(&registry, later), []);
    }

    #[test]
    fn what_cannot_be_noted_is_not_believed_until_there_is_room() {
        let disk = &mut Disk::default();
        let mut registry = open(disk);
        registry.admit(NOW, N2, Incarnation(0xA), disk).expect("the first");
        disk.is_full = true;
        let n3 = NodeId(3);
        let error = registry.admit(NOW, n3, Incarnation(0xB), disk).expect_err("no room");
        assert_eq!(error, NotAdmitted::NoRoom(NoRoom { node: n3 }));
        assert!(error.to_string().contains("make room"), "{error}");
        assert_eq!(registry.incarnations.known(n3), None);
        assert_eq!(registry.replace(1, N2, Incarnation(0xC), disk), Err(NoRoom { node: N2 }));
        assert!(!registry.learn(&told(0xC, 1), disk), "it is told again");
        let reopened = open(disk);
        assert_eq!(
            (reopened.incarnations.known(N2), reopened.incarnations.known(n3)),
            (registry.incarnations.known(N2), None)
        );
        assert_eq!(registry.incarnations.known(N2).map(|known| known.incarnation.0), Some(0xA));

        disk.is_full = false;
        registry.admit(NOW, n3, Incarnation(0xB), disk).expect("there is room");
        assert!(registry.learn(&told(0xC, 1), disk));
        let reopened = open(disk);
        assert_eq!(reopened.incarnations.to_string(), registry.incarnations.to_string());
    }
}

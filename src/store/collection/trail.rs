//! What a command has done to a large collection in its key, so that it can be undone.
//!
//! A clone would do as well, but each write beside it would copy a path of nodes. The trail holds only the items that
//! went, so a transaction can empty a collection when memory is full.
//!
//! A short command can overwrite one long item any number of times: `HEXPIRE` that repeats a field. Undoing needs only the
//! oldest value, so a call that has recorded much remembers which items it has a copy of, and copies those no more.

use sunstar_base::collections::Set;
use sunstar_meter as meter;

use super::large::Large;
use crate::tree::Item;

/// What a step costs besides an item's bytes, about.
const STEP_BYTES: u64 = 64;

/// A call that has recorded fewer bytes does not look for repeats, so ordinary writes do not pay for the search.
const SEARCHED_FROM: u64 = 1 << 20;

/// A copy of an item up to this size takes no more memory than remembering its key.
const SMALL_ITEM_BYTES: usize = 128;

/// The steps of one command.
#[derive(Default)]
pub(crate) struct Trail {
    steps: Vec<Step>,
    /// What it counts for, by content alone. Entries are refused by this count, so it includes copies that were saved.
    bytes: u64,
    /// What the call's journal counted for when this trail began.
    earlier_bytes: u64,
    copied: Copied,
}

/// The keys of items that a trail of the current call puts back, whatever becomes of them later.
#[derive(Default)]
pub(crate) struct Copied(Set<(u64, Box<[u8]>)>);

enum Step {
    /// There was no item of this key.
    Added { order: u64, name: Box<[u8]> },
    /// This item was removed or replaced. Its name is the first `name_size` bytes.
    Dropped { order: u64, name_size: usize, bytes: Box<[u8]> },
    /// An item that is [`Copied`] was replaced by one of the same size.
    Repeated { size: usize },
    /// All items were replaced by copies of some.
    Rebuilt(Box<Large>),
}

/// The trail that a collection leaves, if one is wanted. A clone of the collection leaves none.
#[derive(Default)]
pub(super) struct Trailing(pub(super) Option<Box<Trail>>);

impl Clone for Trailing {
    fn clone(&self) -> Self {
        Self(None)
    }
}

impl Copied {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Trail {
    /// An empty trail for a call whose journal counts for `earlier_bytes`, and has `copied` these items of the collection.
    pub(crate) const fn after(earlier_bytes: u64, copied: Copied) -> Self {
        Self { steps: Vec::new(), bytes: 0, earlier_bytes, copied }
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// What the call's next trail of this collection need not copy.
    pub(crate) fn take_copied(&mut self) -> Copied {
        std::mem::take(&mut self.copied)
    }

    pub(super) fn added(&mut self, item: Item<'_>) {
        self.bytes += STEP_BYTES + item.name.len() as u64;
        self.steps.push(Step::Added { order: item.order, name: name_of(item) });
    }

    pub(super) fn dropped(&mut self, item: Item<'_>) {
        let Item { order, name, .. } = item;
        self.bytes += STEP_BYTES + item.size() as u64;
        let bytes = item.joined().into();
        self.steps.push(Step::Dropped { order, name_size: name.len(), bytes });
    }

    pub(super) fn replaced(&mut self, old: Item<'_>, new: Item<'_>) {
        let size = old.size();
        let is_searched = self.earlier_bytes + self.bytes >= SEARCHED_FROM
            && size > SMALL_ITEM_BYTES
            && size == new.size();
        if !is_searched || self.copied.0.insert((old.order, name_of(old))) {
            return self.dropped(old);
        }
        self.bytes += STEP_BYTES + size as u64;
        self.steps.push(Step::Repeated { size });
    }

    /// What stays is held twice. It counts only beyond a seventh of what went: trimming must work when memory is full.
    pub(super) fn rebuilt(&mut self, old: Large, new: &Large) {
        let went = old.cost().saturating_sub(new.cost());
        self.bytes += STEP_BYTES + went + new.cost().saturating_sub(went / 7);
        self.steps.push(Step::Rebuilt(Box::new(old)));
    }

    /// Takes back its steps in `large`, which is as the last one left it. Items that an earlier trail has [`Copied`] are
    /// right again only once that trail is undone too.
    pub(crate) fn undo(self, large: &mut Large) {
        for step in self.steps.into_iter().rev() {
            match step {
                Step::Added { order, name } => _ = large.remove((order, &name)),
                Step::Dropped { order, name_size, bytes } => {
                    let (name, value) = bytes.split_at(name_size);
                    large.put(Item { order, name, value });
                }
                // Undoing a waiter's command counts towards the work of its call, and released entries replay by that count.
                Step::Repeated { size } => large.charge_change(size),
                Step::Rebuilt(old) => *large = *old,
            }
        }
    }

    /// Frees it in slices.
    pub(crate) fn forget(self) {
        self.steps.into_iter().for_each(|_| meter::pace(8));
    }
}

fn name_of(item: Item<'_>) -> Box<[u8]> {
    Item { value: &[], ..item }.joined().into()
}

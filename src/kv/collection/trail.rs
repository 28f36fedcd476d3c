//! What a command has done to a large collection in its key, so that it can be undone.
//!
//! A clone would do as well, but each write beside it would copy a path of nodes. The trail holds only the items that
//! went, so a transaction can empty a collection when memory is full.

use super::large::Large;
use super::leaf::Item;

/// What a step costs besides an item's bytes, about.
const STEP_BYTES: u64 = 64;

/// The changes of one collection, oldest first.
#[derive(Default)]
pub(crate) struct Trail {
    steps: Vec<Step>,
    /// The memory that it holds, by content alone.
    bytes: u64,
}

enum Step {
    /// There was no item of this key.
    Added { order: u64, name: Box<[u8]> },
    /// This item was removed or replaced. Its name is the first `name_size` bytes.
    Dropped { order: u64, name_size: usize, bytes: Box<[u8]> },
    /// All items were, by copies of some.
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

impl Trail {
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn added(&mut self, item: Item<'_>) {
        self.bytes += STEP_BYTES + item.name.len() as u64;
        self.steps.push(Step::Added {
            order: item.order,
            name: Item { value: &[], ..item }.joined().into(),
        });
    }

    pub(super) fn dropped(&mut self, item: Item<'_>) {
        let Item { order, name, .. } = item;
        self.bytes += STEP_BYTES + item.size() as u64;
        let bytes = item.joined().into();
        self.steps.push(Step::Dropped { order, name_size: name.len(), bytes });
    }

    /// What stays is held twice. It counts only beyond a seventh of what went: trimming must work when memory is full.
    pub(super) fn rebuilt(&mut self, old: Large, new: &Large) {
        let went = old.cost().saturating_sub(new.cost());
        self.bytes += STEP_BYTES + went + new.cost().saturating_sub(went / 7);
        self.steps.push(Step::Rebuilt(Box::new(old)));
    }

    /// Makes `large`, which is as the last step left it, what it was before the first.
    pub(crate) fn undo(self, large: &mut Large) {
        for step in self.steps.into_iter().rev() {
            match step {
                Step::Added { order, name } => _ = large.remove((order, &name)),
                Step::Dropped { order, name_size, bytes } => {
                    let (name, value) = bytes.split_at(name_size);
                    large.put(Item { order, name, value });
                }
                Step::Rebuilt(old) => *large = *old,
            }
        }
    }

    /// Frees it in slices.
    pub(crate) fn forget(self) {
        self.steps.into_iter().for_each(|_| sunstar_meter::pace(8));
    }
}

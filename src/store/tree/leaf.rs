//! A leaf of a tree: a block of short items, or one item that is too large for a block.

use std::cmp::Ordering;
use std::iter;
use std::rc::Rc;

use super::block::{ITEM_BYTES_MAX, SortedItemBlock};
use super::item::{Item, Key};
use crate::relocation::Relocation;

/// A reference-counted leaf node, which is cheap to clone.
#[derive(Clone)]
pub(crate) enum Leaf {
    Block(SortedItemBlock),
    /// One item that is too large for a block. It is immutable, so changes to its neighbours never copy it.
    Oversized(Rc<OversizedItem>),
}

#[derive(Default)]
pub(crate) struct OversizedItem {
    sort_key: u64,
    name_size: usize,
    /// The item's name, followed by its value.
    bytes: Vec<u8>,
}

impl Item<'_> {
    pub(super) const fn is_oversized(&self) -> bool {
        self.size() > ITEM_BYTES_MAX
    }
}

impl Leaf {
    pub(super) fn from_item(item: Item<'_>) -> Self {
        if item.is_oversized() {
            Self::from_bytes(item.order, item.name.len(), item.concat_name_value())
        } else {
            Self::Block(SortedItemBlock::from_items(iter::once(item)))
        }
    }

    /// Creates a single-item leaf. The first `name_size` of `bytes` are the item's name, and the rest its value.
    pub(crate) fn from_bytes(sort_key: u64, name_size: usize, bytes: Vec<u8>) -> Self {
        Self::Oversized(Rc::new(OversizedItem { sort_key, name_size, bytes }))
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Block(block) => block.len(),
            Self::Oversized(_) => 1,
        }
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "most callers need only a part of the item")]
    pub(crate) fn item(&self, at: usize) -> Item<'_> {
        match self {
            Self::Block(block) => block.item(at),
            Self::Oversized(oversized) => {
                let (name, value) = oversized.bytes.split_at(oversized.name_size);
                Item { order: oversized.sort_key, name, value }
            }
        }
    }

    /// Returns `Ok` with the key's position, or `Err` with its insertion point.
    #[inline]
    pub(super) fn search(&self, key: Key<'_>) -> Result<usize, usize> {
        match self {
            Self::Block(block) => block.search(key),
            Self::Oversized(_) => match key.cmp(&self.item(0).key()) {
                Ordering::Less => Err(0),
                Ordering::Equal => Ok(0),
                Ordering::Greater => Err(1),
            },
        }
    }

    pub(super) fn relocate(&mut self, step: &mut Relocation<'_>) {
        match self {
            Self::Block(block) => block.relocate(step),
            Self::Oversized(oversized) => {
                if let Some(oversized) = step.visit_rc(oversized, OversizedItem::default) {
                    step.visit_vec(&mut oversized.bytes);
                }
            }
        }
    }
}

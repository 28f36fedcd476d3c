//! A leaf of a tree: a block of short items, or one item that is too large for a block.

use std::cmp::Ordering;
use std::iter;
use std::rc::Rc;

use super::block::{Block, ITEM_BYTES_MAX};
use super::item::{Item, Key};

/// Cheap to clone.
#[derive(Clone)]
pub(crate) enum Leaf {
    Block(Block),
    /// It is never written, so no change of a neighbour copies it.
    Solitary(Rc<Solitary>),
}

pub(crate) struct Solitary {
    order: u64,
    name_size: usize,
    /// The name, then the value.
    bytes: Vec<u8>,
}

impl Item<'_> {
    /// Whether it needs a leaf to itself.
    pub(super) const fn is_solitary(&self) -> bool {
        self.size() > ITEM_BYTES_MAX
    }
}

impl Leaf {
    pub(super) fn of(item: Item<'_>) -> Self {
        if item.is_solitary() {
            Self::holding(item.order, item.name.len(), item.joined())
        } else {
            Self::Block(Block::of(iter::once(item)))
        }
    }

    /// The leaf of one item, whose name is the first `name_size` of its `bytes`.
    pub(crate) fn holding(order: u64, name_size: usize, bytes: Vec<u8>) -> Self {
        Self::Solitary(Rc::new(Solitary { order, name_size, bytes }))
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Block(block) => block.len(),
            Self::Solitary(_) => 1,
        }
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "most callers need only a part of the item")]
    pub(crate) fn item(&self, at: usize) -> Item<'_> {
        match self {
            Self::Block(block) => block.item(at),
            Self::Solitary(solitary) => {
                let (name, value) = solitary.bytes.split_at(solitary.name_size);
                Item { order: solitary.order, name, value }
            }
        }
    }

    /// Where the key is, or else where it belongs.
    #[inline]
    pub(super) fn search(&self, key: Key<'_>) -> Result<usize, usize> {
        match self {
            Self::Block(block) => block.search(key),
            Self::Solitary(_) => match key.cmp(&self.item(0).key()) {
                Ordering::Less => Err(0),
                Ordering::Equal => Ok(0),
                Ordering::Greater => Err(1),
            },
        }
    }
}

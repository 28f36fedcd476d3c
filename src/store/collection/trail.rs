//! What a command has done to a large collection in its key, so that it can be undone.
//!
//! A clone would do as well, but each write beside it would copy a path of nodes. The trail holds only the items that
//! went, so a transaction can empty a collection when memory is full.
//!
//! A short command can overwrite one long item any number of times: `HEXPIRE` that repeats a field. Undoing needs only the
//! oldest value, so a call that has recorded much remembers which items it has a copy of, and copies those no more.

use sunstar_base::Rules;
use sunstar_base::collections::Set;
use sunstar_meter as meter;

use crate::allocation::Bytes;
use crate::tree::{Item, ShortBytes};

/// What a step costs besides an item's bytes, about.
const STEP_BYTES: u64 = 64;

/// The nodes that a cut and the writes after it copy, about.
const PATHS_BYTES: u64 = 16 << 10;

/// A call that has recorded fewer bytes does not look for repeats, so ordinary writes do not pay for the search.
const SEARCHED_FROM: u64 = 1 << 20;

/// A copy of an item up to this size takes no more memory than remembering its key.
const SMALL_ITEM_BYTES: usize = 128;

/// The most steps for which a spare trail keeps storage.
const KEPT_STEPS_MAX: usize = 16;

/// The steps of one command in a collection of the type `C`.
pub(crate) struct Trail<C> {
    /// Most commands take one step, which needs no allocation then.
    first: Option<Step<C>>,
    further: Vec<Step<C>>,
    /// What it counts for, by content alone. Entries are refused by this count, so by earlier rules it includes copies that were saved.
    bytes: u64,
    /// What the call's journal counted for when this trail began.
    earlier_bytes: u64,
    copied: Copied,
    /// Those of the entry that it is part of.
    rules: Rules,
}

/// The keys of items that a trail of the current call puts back, whatever becomes of them later.
#[derive(Default)]
pub(crate) struct Copied(Set<(u64, Box<[u8]>)>);

/// Bytes of an item. Those that fit a step of [`STEP_BYTES`] need no allocation.
type Saved = ShortBytes<46, Box<[u8]>>;

pub(super) enum Step<C> {
    /// There was no item of this key.
    Added { order: u64, name: Saved },
    /// This item was removed or replaced. Its name is the first `name_size` bytes.
    Dropped { order: u64, name_size: usize, bytes: Saved },
    /// An item that is [`Copied`] was replaced by one of the same size.
    Repeated { size: usize },
    /// All items were replaced by some of them.
    Rebuilt(Box<C>),
}

impl Copied {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<C> Trail<C> {
    /// An empty trail for a call whose journal counts for `earlier_bytes`, and has `copied` these items of the collection.
    /// It uses the storage of a `spare` trail, whose steps are [forgotten](Self::forget).
    pub(crate) fn after(
        earlier_bytes: u64,
        copied: Copied,
        rules: Rules,
        spare: Option<Box<Self>>,
    ) -> Box<Self> {
        let Some(mut trail) = spare else {
            return Box::new(Self {
                first: None,
                further: Vec::new(),
                bytes: 0,
                earlier_bytes,
                copied,
                rules,
            });
        };
        assert!(trail.first.is_none(), "a spare trail has steps");
        (trail.bytes, trail.earlier_bytes, trail.copied, trail.rules) =
            (0, earlier_bytes, copied, rules);
        trail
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
        self.push(Step::Added { order: item.order, name: Saved::name_of(item) });
    }

    pub(super) fn dropped(&mut self, item: Item<'_>) {
        let Item { order, name, .. } = item;
        self.bytes += STEP_BYTES + item.size() as u64;
        let bytes = Saved::joining(item);
        self.push(Step::Dropped { order, name_size: name.len(), bytes });
    }

    pub(super) fn replaced(&mut self, old: Item<'_>, new: Item<'_>) {
        let size = old.size();
        let is_searched = self.earlier_bytes + self.bytes >= SEARCHED_FROM
            && size > SMALL_ITEM_BYTES
            && size == new.size();
        if !is_searched
            || self.copied.0.insert((old.order, Item { value: &[], ..old }.joined().into()))
        {
            return self.dropped(old);
        }
        let saved = if self.rules.bounds_repeated_arguments() { 0 } else { size as u64 };
        self.bytes += STEP_BYTES + saved;
        self.push(Step::Repeated { size });
    }

    /// What stays is held twice. It counts only beyond a seventh of what went: trimming must work when memory is full.
    pub(super) fn rebuilt(&mut self, old: C, old_cost: Bytes, new_cost: Bytes) {
        let (old_cost, new_cost) = (old_cost.by(self.rules), new_cost.by(self.rules));
        let went = old_cost.saturating_sub(new_cost);
        self.bytes += STEP_BYTES + went + new_cost.saturating_sub(went / 7);
        self.push(Step::Rebuilt(Box::new(old)));
    }

    /// What stays is shared with `old`, but for some paths.
    pub(super) fn cut(&mut self, old: C, [old_cost, new_cost]: [Bytes; 2]) {
        self.bytes += PATHS_BYTES + old_cost.by(self.rules).saturating_sub(new_cost.by(self.rules));
        self.push(Step::Rebuilt(Box::new(old)));
    }

    /// Newest first.
    pub(super) fn into_steps(self) -> impl Iterator<Item = Step<C>> {
        self.first.into_iter().chain(self.further).rev()
    }

    /// Frees the steps in slices, and keeps the storage for a few.
    pub(crate) fn forget(&mut self) {
        self.first = None;
        meter::pace(8);
        self.further.drain(..).for_each(|_| meter::pace(8));
        self.further.shrink_to(KEPT_STEPS_MAX);
    }

    #[inline]
    fn push(&mut self, step: Step<C>) {
        match self.first {
            None => self.first = Some(step),
            Some(_) => self.further.push(step),
        }
    }
}

//! The categories of commands: `@read`, `@admin` and so on.

/// A set of categories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Categories(u32);

/// All that Redis has, including those of which no command is served.
const NAMES: &str = "keyspace read write set sortedset list hash string bitmap hyperloglog geo stream pubsub admin \
                     fast slow blocking dangerous connection transaction scripting";

impl Categories {
    /// The names of all categories, without `@`.
    pub fn names() -> impl Iterator<Item = &'static str> {
        NAMES.split(' ')
    }

    /// The category called `name`, in any case and without `@`.
    pub fn named(name: &[u8]) -> Option<Self> {
        let position = Self::names().position(|own| name.eq_ignore_ascii_case(own.as_bytes()))?;
        Some(Self(1 << position))
    }

    /// The set of these categories, each with its `@`.
    ///
    /// # Panics
    /// If one is unknown.
    pub fn of(names: &[&str]) -> Self {
        let bit = |name: &&str| Self::named(&name.as_bytes()[1..]).expect("a category").0;
        Self(names.iter().map(bit).fold(0, |all, one| all | one))
    }

    /// Whether the two sets share a category.
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

//! Counts the subscribers of the whole node, so that a script's `PUBLISH` can reply as in Redis Cluster.
//!
//! Replicas execute a script, and must all get the same count. So the gateway counts beforehand, for every name that the script
//! may publish to, and the call carries the result (`schema/scripts.md`). Asking the other cores at that time would end the
//! client's batch at every such script. Instead each core tells the others how its subscriptions change.

use std::collections::BTreeMap;

use sunstar_base::collections::Map;
use sunstar_base::glob::matches_metered;
use sunstar_commands::script_notes::channel_hash;
use sunstar_wire::pubsub::Kind;

use crate::context::{Context, MessageBody, SubscriptionChange};

/// The longest name that is taken for a channel. A script's longer arguments are data, and not worth hashing.
const CHANNEL_BYTES_MAX: usize = 1 << 10;

/// The most channels whose counts one call carries. With `PSUBSCRIBE *`, every argument has a count.
const COUNTED_CHANNELS_MAX: usize = 1_024;

/// The steps of matching patterns for one call: about a millisecond.
const GLOB_STEPS_MAX: u64 = 1 << 20;

/// The subscriptions of all cores of the node. No count is 0.
#[derive(Debug, Default)]
pub(crate) struct Audience {
    /// The subscribers of channels and shard channels, by [`channel_hash`].
    by_channel: Map<u64, u32>,
    by_pattern: BTreeMap<Vec<u8>, u32>,
    /// This core's changes that [`Self::share_changes`] has not applied yet.
    unshared: Vec<SubscriptionChange>,
}

impl Audience {
    /// Records that a name has gained (1) or lost (-1) a subscriber on this core.
    pub(super) fn record(&mut self, kind: Kind, name: &[u8], delta: i32) {
        self.unshared.push(match kind {
            Kind::Pattern => SubscriptionChange::Pattern(name.to_vec(), delta),
            _ => SubscriptionChange::Channel(channel_hash(kind == Kind::Shard, name), delta),
        });
    }

    /// Applies the recorded changes on all cores. Call it before the client gets its confirmation.
    pub(crate) fn share_changes(&mut self, cx: &mut Context) {
        let changes = std::mem::take(&mut self.unshared);
        if !changes.is_empty() {
            cx.send_to_other_cores(|| MessageBody::SubscriptionChanges(changes.clone()));
            self.apply(changes);
        }
    }

    pub(crate) fn apply(&mut self, changes: Vec<SubscriptionChange>) {
        let add = |count: &mut u32, delta| {
            *count = count.checked_add_signed(delta).expect("a core removes only what it added");
            *count
        };
        for change in changes {
            match change {
                SubscriptionChange::Channel(hash, delta) => {
                    if add(self.by_channel.entry(hash).or_default(), delta) == 0 {
                        self.by_channel.remove(&hash);
                    }
                }
                SubscriptionChange::Pattern(name, delta) => {
                    if add(self.by_pattern.entry(name.clone()).or_default(), delta) == 0 {
                        self.by_pattern.remove(&name);
                    }
                }
            }
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_channel.is_empty() && self.by_pattern.is_empty()
    }

    /// Returns the number of receivers of those `names` that have any, by [`channel_hash`].
    pub(crate) fn count<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> BTreeMap<u64, u32> {
        let (mut counts, mut steps) = (BTreeMap::new(), 0);
        let mut charge = |more| {
            steps += more;
            steps <= GLOB_STEPS_MAX
        };
        for name in names.filter(|it| it.len() <= CHANNEL_BYTES_MAX) {
            let by_patterns = self.by_pattern.iter().map_while(|(pattern, &count)| {
                Some(count * u32::from(matches_metered(pattern, name, &mut charge)?))
            });
            for (is_shard, by_patterns) in [(false, by_patterns.sum::<u32>()), (true, 0)] {
                let hash = channel_hash(is_shard, name);
                let count = self.by_channel.get(&hash).unwrap_or(&0) + by_patterns;
                if count > 0 && counts.len() < COUNTED_CHANNELS_MAX {
                    counts.entry(hash).or_insert(count);
                }
            }
        }
        counts
    }
}

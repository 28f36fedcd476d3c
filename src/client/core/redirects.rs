//! Per-slot redirects that override the shard map while slots migrate.
//!
//! A group that is asked for a slot it does not serve names the group to ask instead. The client follows at once, and
//! keeps the redirect until it gets a map with a higher epoch:
//!
//! ```text
//! map says A ──WrongSlot, ask B──▶ B            at once: the slot has moved
//!              ◀─WrongSlot, ask A── B           a loop: the slot is migrating from A to B and
//!        pause, ask again                       served by neither just now; pauses grow
//! ```
//!
//! Groups that once had a slot can also name each other after it has reached its owner. So in a persistent loop the
//! client periodically retries the owner in the map, and the map is fetched again: it names a former owner while the
//! new one has no leader.
//!
//! A group that names itself has the slot, and a key is locked. The command is retried here only if it cannot use the
//! lock queue (`lock_waiters`), because the group cannot write.
//!
//! A redirect from a group that is no longer the slot's target is ignored. When many commands are redirected together,
//! the first changes the target and the rest follow it.

use std::collections::BTreeMap;

use sunstar_base::{Micros, Slot, Time};

use super::unrouted::UnroutedCommand;

/// The slots whose requests are redirected away from the shard map's owner, or paused in a redirect loop.
#[derive(Debug, Default)]
pub(super) struct SlotRedirects {
    /// The redirect state of each slot. Cleared when a newer shard map arrives.
    by_slot: BTreeMap<Slot, RedirectState>,
    /// A lower bound on when the earliest pause ends. `None` if no command is waiting.
    next_resume_at: Option<Time>,
    /// When a newer map last replaced the redirects.
    cleared_at: Time,
}

/// The current target and back-off state of a redirected slot.
#[derive(Debug, Default)]
struct RedirectState {
    /// The channel that the latest redirect pointed to.
    target_channel: usize,
    /// The channel that returned the latest redirect.
    redirected_by: usize,
    /// Whether the redirect points where the shard map already does. That happens if the slot is locked, not moved.
    target_matches_map: bool,
    redirected_at: Time,
    /// The number of consecutive redirects, each within `REDIRECT_RESET_PERIOD` of the previous one.
    redirect_count: u32,
    /// The number of consecutive redirects that caused a pause.
    pause_count: u32,
    /// No request for the slot is sent before this time.
    resume_at: Time,
    /// The commands waiting for the pause to end, in arrival order.
    paused_commands: Vec<UnroutedCommand>,
}

/// A `WrongSlot` reply that redirects the client to another group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Redirect {
    /// The index of the client's channel to the group that replied with the redirect.
    pub(super) source_channel: usize,
    pub(super) target_channel: usize,
    /// The index of the channel to the group that owns the slot according to the shard map.
    pub(super) map_owner: Option<usize>,
}

/// After this long without a redirect, a slot's next redirect counts as a new migration.
const REDIRECT_RESET_PERIOD: Micros = Micros::from_millis(100);

/// The most consecutive redirects before the client assumes a loop through three or more groups.
const REDIRECTS_MAX: u32 = 4;

/// When redirects go in a loop, the client backs off this many times, and then asks the owner that the shard map names
/// again. That takes about 60 ms, longer than handing a slot over.
const PAUSES_UNTIL_MAP_RETRY: u32 = 20;

/// The shortest and longest back-off in a redirect loop, for the first `PAUSES_UNTIL_STUCK` retries.
const REDIRECT_PAUSE_MIN: Micros = Micros::from_millis(1);
const REDIRECT_PAUSE_MAX: Micros = Micros::from_millis(5);

/// The number of back-offs in a redirect loop (over a second in total) after which a migration counts as stuck.
const PAUSES_UNTIL_STUCK: u32 = 400;

/// The longest pause between retries for a slot whose migration is stuck. The pause plus one round trip must be shorter
/// than `REDIRECT_RESET_PERIOD`.
const STUCK_SLOT_PAUSE_MAX: Micros = Micros::from_millis(50);

impl SlotRedirects {
    /// Returns the channel that `slot` is redirected to, if any.
    pub(super) fn channel_for_slot(&self, slot: Slot) -> Option<usize> {
        self.by_slot.get(&slot).map(|state| state.target_channel)
    }

    /// Whether commands may be waiting for a pause to end.
    #[inline]
    pub(super) const fn has_paused_commands(&self) -> bool {
        self.next_resume_at.is_some()
    }

    /// Whether a redirect or a newer map may have changed the target of `slot` since `time`.
    pub(super) fn may_have_moved_since(&self, slot: Slot, time: Time) -> bool {
        self.cleared_at >= time
            || self.by_slot.get(&slot).is_some_and(|it| it.redirected_at >= time)
    }

    pub(super) fn is_paused(&self, slot: Slot, now: Time) -> bool {
        self.by_slot.get(&slot).is_some_and(|state| now < state.resume_at)
    }

    /// Records a redirect from the current target of `slot`. Returns whether it is part of a persistent loop.
    pub(super) fn record(
        &mut self,
        slot: Slot,
        redirect: Redirect,
        now: Time,
        random: &mut fastrand::Rng,
    ) -> bool {
        let Redirect { source_channel, target_channel: mut target, map_owner } = redirect;
        let state = self.by_slot.entry(slot).or_insert_with(|| RedirectState {
            target_channel: source_channel,
            redirected_by: source_channel,
            redirected_at: now,
            resume_at: now,
            ..RedirectState::default()
        });
        if state.redirected_at + REDIRECT_RESET_PERIOD <= now {
            (state.redirect_count, state.pause_count) = (0, 0);
        }
        let is_bounce = state.redirect_count > 0 && target == state.redirected_by;
        state.redirect_count = state.redirect_count.saturating_add(1);
        let mut is_stuck = false;
        if target == source_channel || is_bounce || state.redirect_count > REDIRECTS_MAX {
            state.pause_count = state.pause_count.saturating_add(1);
            // Cap the backoff. A lock with no wait queue goes to the first retry, so long backoffs starve old waiters.
            let pauses_max = if target == source_channel { PAUSES_UNTIL_STUCK } else { u32::MAX };
            state.resume_at = now + random_pause(state.pause_count.min(pauses_max), random);
            is_stuck = state.pause_count.is_multiple_of(PAUSES_UNTIL_MAP_RETRY);
            target = map_owner.filter(|_| is_stuck).unwrap_or(target);
        }
        (state.target_channel, state.redirected_by, state.redirected_at) =
            (target, source_channel, now);
        state.target_matches_map = map_owner == Some(target);
        is_stuck
    }

    /// Removes the redirect of `slot`, so that the shard map applies again. Returns the paused commands.
    pub(super) fn remove_redirect(&mut self, slot: Slot) -> Vec<UnroutedCommand> {
        self.by_slot.remove(&slot).map_or_else(Vec::new, |state| state.paused_commands)
    }

    /// Queues a command until its slot's pause ends, and returns that time.
    ///
    /// # Panics
    /// If the slot is not paused.
    pub(super) fn pause_command(&mut self, slot: Slot, command: UnroutedCommand) -> Time {
        let state = self.by_slot.get_mut(&slot).expect("only a detour is paused");
        state.paused_commands.push(command);
        let resume_at = state.resume_at;
        self.next_resume_at = Some(self.next_resume_at.map_or(resume_at, |at| at.min(resume_at)));
        resume_at
    }

    /// Moves the commands whose pause has ended into `unrouted`. Returns when the next pause ends.
    pub(super) fn resume_paused_commands(
        &mut self,
        now: Time,
        unrouted: &mut Vec<UnroutedCommand>,
    ) -> Option<Time> {
        if self.next_resume_at.is_some_and(|at| at <= now) {
            self.next_resume_at = None;
            // A new shard map clears a migration's redirects, but not those caused by a lock, so expire these once idle.
            self.by_slot.retain(|_, it| {
                !(it.target_matches_map
                    && it.paused_commands.is_empty()
                    && it.redirected_at + REDIRECT_RESET_PERIOD <= now)
            });
            for state in self.by_slot.values_mut().filter(|state| !state.paused_commands.is_empty())
            {
                if state.resume_at <= now {
                    unrouted.append(&mut state.paused_commands);
                } else {
                    let until = state.resume_at;
                    self.next_resume_at =
                        Some(self.next_resume_at.map_or(until, |at| at.min(until)));
                }
            }
        }
        self.next_resume_at
    }

    /// Discards all redirects when a newer shard map arrives. Returns the paused commands.
    pub(super) fn clear(&mut self, now: Time) -> Vec<UnroutedCommand> {
        (self.next_resume_at, self.cleared_at) = (None, now);
        std::mem::take(&mut self.by_slot)
            .into_values()
            .flat_map(|state| state.paused_commands)
            .collect()
    }

    /// Moves the paused commands that have timed out into `expired`. Returns the earliest remaining deadline.
    pub(super) fn expire(&mut self, now: Time, expired: &mut Vec<UnroutedCommand>) -> Option<Time> {
        self.next_resume_at?;
        let waiting = self.by_slot.values_mut().map(|state| &mut state.paused_commands);
        waiting.filter_map(|waiting| take_expired(waiting, now, expired)).min()
    }
}

/// Moves timed-out commands from `unrouted` to `expired`. Returns the earliest remaining deadline.
pub(super) fn take_expired(
    unrouted: &mut Vec<UnroutedCommand>,
    now: Time,
    expired: &mut Vec<UnroutedCommand>,
) -> Option<Time> {
    expired.extend(unrouted.extract_if(.., |command| command.caller.deadline <= now));
    unrouted.iter().map(|command| command.caller.deadline).min()
}

/// Returns a random delay before retrying a redirected command. Its upper bound grows by 1 ms per retry, up to
/// `REDIRECT_PAUSE_MAX`. It grows further only once the slot's migration takes unusually long.
fn random_pause(pauses: u32, random: &mut fastrand::Rng) -> Micros {
    let longest =
        REDIRECT_PAUSE_MIN.0.saturating_mul(u64::from(pauses) + 1).min(REDIRECT_PAUSE_MAX.0);
    let stuck_pause = REDIRECT_PAUSE_MIN.0 * u64::from(pauses.saturating_sub(PAUSES_UNTIL_STUCK));
    let pause_max = (longest + stuck_pause).min(STUCK_SLOT_PAUSE_MAX.0);
    Micros(random.u64(REDIRECT_PAUSE_MIN.0..=pause_max))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT: Slot = Slot::new(7).expect("below SLOT_COUNT");

    /// Applies redirects given as (ms, source, target). Returns the final target and whether the slot is paused.
    fn follow_redirects(moments: &[(u64, usize, usize)]) -> (Option<usize>, bool) {
        let mut redirects = SlotRedirects::default();
        let mut random = fastrand::Rng::with_seed(1);
        let mut now = Time(0);
        for &(at, source_channel, target_channel) in moments {
            now = Time(0) + Micros::from_millis(at);
            let redirect = Redirect { source_channel, target_channel, map_owner: Some(9) };
            redirects.record(SLOT, redirect, now, &mut random);
        }
        (redirects.channel_for_slot(SLOT), redirects.is_paused(SLOT, now))
    }

    #[test]
    fn a_redirect_is_followed_at_once_and_a_loop_pauses() {
        assert_eq!(follow_redirects(&[]), (None, false));
        assert_eq!(follow_redirects(&[(0, 1, 2)]), (Some(2), false));
        assert_eq!(follow_redirects(&[(0, 1, 2), (1, 2, 3)]), (Some(3), false), "moved twice");
        let bounce = [(0, 1, 2), (1, 2, 1)];
        assert_eq!(follow_redirects(&bounce), (Some(1), true), "two name each other");
        assert_eq!(follow_redirects(&[(0, 1, 1)]), (Some(1), true), "one names itself");
        let round = [(0, 1, 2), (1, 2, 3), (2, 3, 1), (3, 1, 2)];
        assert_eq!(follow_redirects(&round), (Some(2), false));
        let again = [round.as_slice(), &[(4, 2, 3)]].concat();
        assert_eq!(follow_redirects(&again), (Some(3), true), "three in a circle");
    }

    #[test]
    fn a_persistent_loop_falls_back_to_the_map_owner() {
        let circle =
            |turns| (0..turns).map(|at| (at as u64, 1 + at % 2, 2 - at % 2)).collect::<Vec<_>>();
        assert_eq!(follow_redirects(&circle(20)), (Some(1), true));
        assert_eq!(follow_redirects(&circle(21)), (Some(9), true));
    }

    #[test]
    fn a_quiet_period_resets_loop_detection() {
        assert_eq!(follow_redirects(&[(0, 1, 2), (99, 2, 1)]), (Some(1), true));
        assert_eq!(follow_redirects(&[(0, 1, 2), (100, 2, 1)]), (Some(1), false));
    }

    #[test]
    fn pauses_grow_to_5_ms_and_in_a_persistent_loop_to_50_ms() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut longest = |pauses| (0..1_000).map(|_| random_pause(pauses, &mut random).0).max();
        let cases = [(1, 2), (2, 3), (4, 5), (5, 5), (400, 5), (410, 15), (u32::MAX, 50)];
        for (pauses, millis) in cases {
            let longest = longest(pauses).expect("of a thousand");
            assert!((millis * 990..=millis * 1_000).contains(&longest), "{pauses}: {longest}");
        }
        let shortest = (0..1_000).map(|_| random_pause(9, &mut random).0).min();
        assert!(shortest >= Some(1_000), "{shortest:?}");
    }
}

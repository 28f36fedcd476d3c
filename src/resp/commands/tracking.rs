//! `CLIENT TRACKING`, `TRACKINGINFO`, `GETREDIR` and `CACHING`.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use sunstar_base::collections::ColdSort;
use sunstar_base::decimal::read as integer;

use super::client::parse_on_off;
use crate::connection::{Connection, Tracking, TrackingMode, TrackingOptions, matching_prefix};
use crate::context::CoreQuery;
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, NOT_AN_INTEGER, SYNTAX_ERROR, Verdict, WriteFields};
use crate::tracking::is_target_found;

const UNKNOWN_REDIRECT_ERROR: &str = "ERR The client ID you want redirect to does not exist";
const CACHING_NEEDS_TRACKING_ERROR: &str = "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or \
    OPTOUT mode enabled";

/// The options of `CLIENT TRACKING ON` or `OFF`.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a word of the command")]
pub(crate) struct TrackingArgs<'a> {
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
    redirect_to: Option<u64>,
    prefixes: Vec<&'a [u8]>,
}

impl<'a> TrackingArgs<'a> {
    fn parse(args: Args<'a>) -> Result<Self, &'static str> {
        let (mut options, mut words) = (Self::default(), args.iter_from(3));
        while let Some(word) = words.next() {
            match &word.to_ascii_lowercase()[..] {
                b"redirect" if let Some(target) = words.next() => {
                    if options.redirect_to.is_some() {
                        return Err("ERR A client can only redirect to a single other client");
                    }
                    options.redirect_to =
                        Some(integer(target).ok_or(NOT_AN_INTEGER)?.cast_unsigned());
                }
                b"prefix" if let Some(prefix) = words.next() => options.prefixes.push(prefix),
                b"bcast" => options.broadcast = true,
                b"optin" => options.opt_in = true,
                b"optout" => options.opt_out = true,
                b"noloop" => options.no_loop = true,
                _ => return Err(SYNTAX_ERROR),
            }
        }
        Ok(options)
    }

    /// The mode that these options ask for, given the client's `present` one.
    fn mode(&self, present: Option<&TrackingMode>) -> Result<TrackingMode, String> {
        let needs_off = |what: &str| {
            format!(
                "ERR You can't switch {what} before disabling tracking for this client, and then \
                 re-enabling it with a different mode."
            )
        };
        let was_broadcast = matches!(present, Some(TrackingMode::Broadcast(_)));
        if !self.broadcast && !self.prefixes.is_empty() {
            return Err("ERR PREFIX option requires BCAST mode to be enabled".to_owned());
        }
        if present.is_some() && was_broadcast != self.broadcast {
            return Err(needs_off("BCAST mode on/off"));
        }
        if self.broadcast && (self.opt_in || self.opt_out) {
            return Err("ERR OPTIN and OPTOUT are not compatible with BCAST".to_owned());
        }
        if self.opt_in && self.opt_out {
            return Err("ERR You can't specify both OPTIN mode and OPTOUT mode".to_owned());
        }
        match present {
            Some(TrackingMode::OptOut) if self.opt_in => Err(needs_off("OPTIN/OPTOUT mode")),
            Some(TrackingMode::OptIn) if self.opt_out => Err(needs_off("OPTIN/OPTOUT mode")),
            Some(TrackingMode::Broadcast(prefixes)) => self.add_prefixes(prefixes.clone()),
            _ if self.broadcast => self.add_prefixes(BTreeSet::new()),
            _ if self.opt_in => Ok(TrackingMode::OptIn),
            _ if self.opt_out => Ok(TrackingMode::OptOut),
            _ => Ok(TrackingMode::ReadKeys),
        }
    }

    /// Adds the prefixes of these options to the client's current ones. No two prefixes may overlap.
    fn add_prefixes(&self, mut prefixes: BTreeSet<Vec<u8>>) -> Result<TrackingMode, String> {
        let error = |one: &[u8], which: &str, other: &[u8]| {
            let [one, other] = [one, other].map(String::from_utf8_lossy);
            format!(
                "ERR Prefix '{one}' overlaps with {which} prefix '{other}'. Prefixes for a single client \
                 must not overlap."
            )
        };
        let overlapping = overlapping_prefixes(&self.prefixes);
        for (at, &own) in self.prefixes.iter().enumerate() {
            let longer = prefixes.range::<[u8], _>((Included(own), Unbounded)).next();
            let longer = longer.filter(|it| it.starts_with(own));
            if let Some(other) = matching_prefix(&prefixes, own).or(longer) {
                return Err(error(own, "an existing", other));
            }
            let mut later = self.prefixes[at + 1..].iter();
            if overlapping.contains(own)
                && let Some(other) = later.find(|it| it.starts_with(own) || own.starts_with(it))
            {
                return Err(error(own, "another provided", other));
            }
        }
        prefixes.extend(self.prefixes.iter().map(|prefix| prefix.to_vec()));
        if self.prefixes.is_empty() {
            prefixes.insert(Vec::new());
        }
        Ok(TrackingMode::Broadcast(prefixes))
    }
}

/// Returns the members of `prefixes` that overlap with another member.
fn overlapping_prefixes<'a>(prefixes: &[&'a [u8]]) -> BTreeSet<&'a [u8]> {
    let (mut sorted, mut found) = (prefixes.to_vec(), BTreeSet::new());
    sorted.cold_sort();
    let mut shortest = None;
    for prefix in sorted {
        match shortest {
            Some(shortest) if prefix.starts_with(shortest) => found.extend([shortest, prefix]),
            _ => shortest = Some(prefix),
        }
    }
    found
}

/// `CLIENT TRACKING`. The reply to `ON` waits until every core reports changes, so that no later read misses one.
pub(super) fn tracking(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let options = TrackingArgs::parse(args)?;
    if !parse_on_off(args)? {
        gateway.tracker.end_tracking(&mut gateway.cx, state.id);
        state.tracking = None;
        return Ok(state.reply_ok());
    }
    let mode = options.mode(state.tracking.as_ref().map(|tracking| &tracking.mode))?;
    let requested =
        TrackingOptions { mode, no_loop: options.no_loop, redirect_to: options.redirect_to };
    let redirects = requested.redirect_to.is_some();
    let query =
        CoreQuery::EnableTracking(gateway.cx.settings.core, redirects.then(|| requested.clone()));
    if !redirects {
        state.tracking = Some(Box::new(Tracking::new(requested)));
    }
    gateway.tracker.add_client(state);
    Ok(gateway.query_all_cores(state, query, move |_, parts, writer| {
        if redirects && !is_target_found(&parts) {
            writer.error(UNKNOWN_REDIRECT_ERROR);
        } else {
            writer.ok();
        }
    }))
}

pub(super) fn tracking_info(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let flags = state.tracking.as_ref().map_or_else(|| vec!["off"], |tracking| tracking.flags());
    let prefixes = match state.tracking.as_ref().map(|tracking| &tracking.mode) {
        Some(TrackingMode::Broadcast(prefixes)) => prefixes.clone(),
        _ => BTreeSet::new(),
    };
    let redirection = state.tracking_redirect_id();
    state.reply(|writer| {
        writer.map(3);
        writer.field("flags").text_set(&flags);
        writer.field("redirect").integer(redirection);
        writer.field("prefixes").texts(&prefixes);
    })
}

pub(super) fn get_redirection(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let redirection = state.tracking_redirect_id();
    state.reply(|writer| writer.integer(redirection))
}

pub(super) fn caching(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let tracking = state.tracking.as_mut().ok_or(CACHING_NEEDS_TRACKING_ERROR)?;
    let (wanted, word, mode) = match &args.at(2).to_ascii_lowercase()[..] {
        b"yes" => (TrackingMode::OptIn, "YES", "OPTIN"),
        b"no" => (TrackingMode::OptOut, "NO", "OPTOUT"),
        _ => return Err(SYNTAX_ERROR.into()),
    };
    if tracking.mode != wanted {
        let error = format!(
            "ERR CLIENT CACHING {word} is only valid when tracking is enabled in {mode} mode."
        );
        return Err(error.into());
    }
    tracking.has_caching_override = true;
    Ok(state.reply_ok())
}

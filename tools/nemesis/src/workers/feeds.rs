//! Carries the requests of the feeds' clients, which `sunstar_history::feeds` chooses and checks.

use sunstar_client::blocking::Clock;
use sunstar_history::feeds::{Feed, FeedClient, FeedReply, FeedRole, FeedViolation};
use sunstar_testbed::resp::Reply;

use super::Link;
use crate::transactions::{FINAL_MAX, is_refusal};

const WRITER: FeedRole = FeedRole::Writer { crosses_slots: true };

/// Each has a thread of its own, because the readers block.
pub(super) const ROLES: [FeedRole; 6] =
    [WRITER, WRITER, WRITER, FeedRole::Reader(0), FeedRole::Reader(0), FeedRole::Reader(1)];

const REQUESTS_PER_BEAT: usize = 2;

#[derive(Debug)]
pub(super) struct FeedWorker {
    pub(super) link: Link,
    client: FeedClient,
    /// The first reply that its request cannot have.
    violation: Option<FeedViolation>,
}

impl FeedWorker {
    pub(super) fn new(mut link: Link, role: FeedRole) -> Self {
        let feeds = Feed::long_and_short(["{long}", "{short}"]);
        let client = FeedClient::new(link.worker, role, &feeds, link.random.fork());
        Self { link, client, violation: None }
    }

    pub(super) fn work(&mut self, clock: Clock) {
        for _ in 0..REQUESTS_PER_BEAT {
            let Some(line) = self.client.begin_request(clock.now()) else { return };
            let reply = self.link.exchange(&[line]).map_or(FeedReply::Refused, |replies| {
                replies.first().map_or(FeedReply::Unknown, to_feed_reply)
            });
            if let Err(violation) = self.client.end_request(&reply, clock.now()) {
                self.violation.get_or_insert(violation);
            }
        }
    }

    /// Reads the feeds to their end. Returns how many writes were found in them, or what is wrong.
    pub(super) fn audit(mut workers: Vec<Self>, clock: Clock) -> Result<u64, String> {
        let violation = workers.iter_mut().find_map(|worker| worker.violation.take());
        let Self { link, client, .. } = workers.pop().expect("there are some");
        let client = client.into_auditor(workers.into_iter().map(|worker| worker.client));
        let (mut auditor, until) = (Self { link, client, violation }, clock.now() + FINAL_MAX);
        while auditor.client.is_behind() && auditor.violation.is_none() {
            if clock.now() > until {
                return Err("they cannot be read in the end".to_owned());
            }
            auditor.work(clock);
        }
        match auditor.violation.map_or_else(|| auditor.client.check(), Err) {
            Ok(summary) => Ok(summary.writes),
            Err((what, detail)) => Err(format!("{what}: {detail}")),
        }
    }
}

fn to_feed_reply(reply: &Reply) -> FeedReply {
    match reply {
        Reply::Simple(text) => FeedReply::Text(text.clone()),
        Reply::Bulk(bytes) => FeedReply::Text(bytes.escape_ascii().to_string()),
        Reply::Integer(number) => FeedReply::Text(number.to_string()),
        Reply::Null => FeedReply::Null,
        Reply::Array(elements) => FeedReply::Array(elements.iter().map(to_feed_reply).collect()),
        _ if is_refusal(reply) => FeedReply::Refused,
        Reply::Error(error) if error.starts_with("UNCERTAIN") => FeedReply::Unknown,
        Reply::Error(error) => FeedReply::Error(error.clone()),
        other => FeedReply::Error(format!("{other:?}")),
    }
}

//! How `CLIENT LIST` describes connections.

use sunstar_base::Time;

use super::state::Connection;

impl Connection {
    /// Seconds since the client connected.
    pub(super) fn age_seconds(&self, now: Time) -> u64 {
        now.since(self.client.connected_at).0 / 1_000_000
    }

    /// Seconds since the client last sent anything.
    pub(super) fn idle_seconds(&self, now: Time) -> u64 {
        now.since(self.client.last_active).0 / 1_000_000
    }

    pub(crate) fn client_list_line(&self, now: Time) -> String {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let [channels, patterns, shards] = self.subscription_counts();
        format!(
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={} db={} \
             sub={channels} psub={patterns} ssub={shards} \
             multi={} watch={} qbuf={} qbuf-free={} argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl={} oll=0 omem={} \
             tot-mem={} events=r cmd={} user={} redir={} resp={} lib-name={} lib-ver={}\n",
            self.client.id,
            self.client.address,
            self.client.local_address,
            text(&self.client.name),
            self.age_seconds(now),
            self.idle_seconds(now),
            flags_of(self),
            self.client_modes.database,
            self.multi.queued.as_ref().map_or(-1, |queued| queued.len().cast_signed()),
            self.multi.watched.len(),
            self.input.unexecuted_bytes()
                + self.input.long_command.as_ref().map_or(0, |long| long.memory_usage()),
            self.input.buffer.capacity() - self.input.buffer.len(),
            self.replies.out.len(),
            self.replies.unsent_bytes + self.replies.chunked_output.len(),
            self.memory_usage() + size_of::<Connection>(),
            self.last_command.map_or("NULL", |called| called.name),
            text(self.user_name()),
            self.tracking_redirect_id(),
            self.replies.protocol.number(),
            text(&self.client.library),
            text(&self.client.library_version),
        )
    }
}

pub(super) fn flags_of(client: &Connection) -> String {
    let flags = [
        (client.client_modes.is_monitor, 'O'),
        (client.subscriber.is_some(), 'P'),
        (client.multi.queued.is_some(), 'x'),
        (client.is_blocked(), 'b'),
        (client.tracking.is_some(), 't'),
        (client.tracking.as_ref().is_some_and(|it| it.is_redirect_broken()), 'R'),
        (client.has_bcast_tracking(), 'B'),
        (client.is_closing, 'c'),
        (client.client_modes.read_only, 'r'),
        (client.client_modes.no_evict, 'e'),
        (client.client_modes.no_touch, 'T'),
    ];
    let set: String =
        flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
    if set.is_empty() { "N".to_owned() } else { set }
}

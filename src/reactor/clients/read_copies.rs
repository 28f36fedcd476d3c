//! Expires the data kept between a client's reads (large replies, scripts' copies of keys) in idle groups.

use sunstar_base::{Micros, Time};

use crate::host::Host;
use crate::state::ReplicaIndex;
use crate::state::clients::read_copies::ReadBuffers;

/// How often the data kept between reads (large replies, scripts' copies of keys) is checked for expiry.
const SWEEP_INTERVAL: Micros = Micros::from_secs(2);

/// Records whether the replica at `i` keeps data between reads, such as a large reply, and schedules its expiry.
#[inline]
pub(crate) fn schedule_read_buffer_expiry(host: &mut Host, now: Time, i: ReplicaIndex) {
    let (replica, copies) = (&host.replicas[i], &mut host.core.read_buffers);
    if replica.machine.has_read_buffers() {
        let (copy_bytes, reply_bytes) =
            (replica.machine.scratch_copy_bytes(), replica.machine.buffered_reply_bytes());
        copies.groups.insert(replica.group, ReadBuffers { copy_bytes, reply_bytes });
        copies.next_expiry_check_at.get_or_insert(now + SWEEP_INTERVAL);
    } else if !copies.groups.is_empty() && !replica.machine.is_suspended() {
        copies.groups.remove(&replica.group);
    }
}

#[inline]
pub(crate) fn expire_read_buffers_if_due(host: &mut Host, now: Time) {
    if host.core.read_buffers.next_expiry_check_at.take_if(|at| *at <= now).is_some() {
        expire_read_buffers(host, now);
    }
}

fn expire_read_buffers(host: &mut Host, now: Time) {
    for group in host.core.read_buffers.groups.keys().copied().collect::<Vec<_>>() {
        let Some(i) = host.index_of(group) else {
            host.core.read_buffers.groups.remove(&group);
            continue;
        };
        let time = host.log_time(i, now);
        host.replicas[i].machine.expire_read_buffers(time);
        schedule_read_buffer_expiry(host, now, i);
    }
    let copies = &mut host.core.read_buffers;
    copies.next_expiry_check_at = (!copies.groups.is_empty()).then_some(now + SWEEP_INTERVAL);
}

//! An in-memory network that shows every misbehaviour allowed to a [`Transport`].

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use sunstar_base::{Micros, Time};

use super::simulation::{Simulation, Sleep};
use crate::api::members::Address;
use crate::parts::{Arrival, FRAME_BYTES_MAX, Transport};

/// How a [`Network`] treats frames. The default is a reliable, ordered local network.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Conditions {
    /// The network latency of a frame.
    pub latency: RangeInclusive<Duration>,
    /// How fast each host sends, to all others together. Its frames wait in one queue. `None` is without a limit.
    pub bytes_per_second: Option<u64>,
    /// The share of frames that is lost. Some of the losses are reported as a broken connection.
    pub drop_percent: u8,
    /// The share of frames that arrives twice. The copy is late.
    pub duplicate_percent: u8,
    /// The share of frames that is late, so that others overtake it.
    pub late_percent: u8,
    /// The extra latency of a delayed frame.
    pub lateness: RangeInclusive<Duration>,
}

impl Default for Conditions {
    fn default() -> Self {
        Self {
            latency: Duration::from_micros(100)..=Duration::from_millis(1),
            bytes_per_second: None,
            drop_percent: 0,
            duplicate_percent: 0,
            late_percent: 0,
            lateness: Duration::ZERO..=Duration::from_secs(3),
        }
    }
}

/// Carries frames between the addresses that are bound to it. Clones mean the same network.
#[derive(Clone)]
pub struct Network {
    simulation: Simulation,
    state: Rc<RefCell<NetworkState>>,
}

/// Sees each frame that is sent, with its destination, and says whether it may pass.
type FrameFilter = Box<dyn FnMut(&Address, &[u8]) -> bool>;

#[derive(Default)]
struct NetworkState {
    conditions: Conditions,
    endpoints: BTreeMap<Address, Endpoint>,
    /// The blocked links, as pairs of source and destination.
    blocked_links: BTreeSet<(Address, Address)>,
    frame_filter: Option<FrameFilter>,
}

/// The state of one address. It outlives its transport, so that a late frame can reach a restarted host.
#[derive(Default)]
struct Endpoint {
    is_bound: bool,
    /// Whether connections to the unbound address are refused, as when the process died but its machine is up.
    refuses_connections: bool,
    inbox: BTreeMap<(Time, u64), Arrival>,
    /// For each source, the arrival time of its last in-order frame.
    last_arrival_times: BTreeMap<Address, Time>,
    /// For each distant source, the delay beyond the latency of the `Conditions`.
    delays: BTreeMap<Address, Duration>,
    /// When this endpoint finishes transmitting its queued frames.
    busy_until: Time,
    waker: Option<Waker>,
    /// The timer for the earliest arrival in `inbox`.
    arrival_timer: Option<Sleep>,
}

/// One host's end of a [`Network`].
#[derive(Debug)]
pub struct MemoryTransport {
    network: Network,
    address: Address,
}

impl Network {
    /// A network under the default [`Conditions`].
    pub fn new(simulation: &Simulation) -> Self {
        Self { simulation: simulation.clone(), state: Rc::default() }
    }

    /// Takes an address, until the transport is dropped.
    ///
    /// # Panics
    /// If the address is taken.
    pub fn bind(&self, address: impl Into<Address>) -> MemoryTransport {
        let (address, mut state) = (address.into(), self.state.borrow_mut());
        let endpoint = state.endpoints.entry(address.clone()).or_default();
        assert!(!endpoint.is_bound, "{address} is taken");
        endpoint.is_bound = true;
        endpoint.inbox.retain(|key, _| key.0 > self.simulation.now());
        MemoryTransport { network: self.clone(), address }
    }

    /// Sets the conditions for the frames that are sent from now on.
    pub fn set_conditions(&self, conditions: Conditions) {
        self.state.borrow_mut().conditions = conditions;
    }

    /// Adds a fixed delay to the frames from one address to another, as between regions.
    pub fn set_delay(&self, from: impl Into<Address>, to: impl Into<Address>, delay: Duration) {
        let mut state = self.state.borrow_mut();
        state.endpoints.entry(to.into()).or_default().delays.insert(from.into(), delay);
    }

    /// Silently drops the frames from one address to another. The reverse direction is unaffected.
    pub fn cut(&self, from: impl Into<Address>, to: impl Into<Address>) {
        self.state.borrow_mut().blocked_links.insert((from.into(), to.into()));
    }

    /// Whether a dead host's connections were closed, as when a process ends. After a power loss they only fall silent.
    #[cfg(test)]
    pub(crate) fn refuses_connections(&self, address: &Address) -> bool {
        self.state.borrow().endpoints[address].refuses_connections
    }

    /// Restores all links that were cut.
    pub fn heal(&self) {
        self.state.borrow_mut().blocked_links.clear();
    }

    /// Shows each frame and its destination to `filter`, and drops the frame unless it returns `true`. The filter
    /// replaces the last one, and must not call the network.
    pub fn set_filter(&self, filter: impl FnMut(&Address, &[u8]) -> bool + 'static) {
        self.state.borrow_mut().frame_filter = Some(Box::new(filter));
    }
}

impl NetworkState {
    /// Schedules an arrival at `to`, after the earlier ones from `from` unless `is_late`.
    fn schedule_arrival(
        &mut self,
        simulation: &Simulation,
        from: &Address,
        to: &Address,
        arrival: Arrival,
        is_late: bool,
    ) {
        let leaves_at = self.endpoints.get(from).map_or(Time(0), |it| it.busy_until);
        let Some(endpoint) = self.endpoints.get_mut(to).filter(|it| it.is_bound) else { return };
        let mut at = simulation.now().max(leaves_at)
            + endpoint.delays.get(from).copied().unwrap_or_default().into()
            + simulation.random_duration(&self.conditions.latency).into();
        if is_late {
            at = at + simulation.random_duration(&self.conditions.lateness).into();
        } else if let Some(last) = endpoint.last_arrival_times.get_mut(from) {
            at = at.max(*last);
            *last = at;
        } else {
            endpoint.last_arrival_times.insert(from.clone(), at);
        }
        endpoint.inbox.insert((at, simulation.next_id()), arrival);
        endpoint.set_arrival_timer(simulation);
    }

    /// Notifies the endpoint `to` that its connection to the address `lost` broke.
    fn report_disconnect(&mut self, simulation: &Simulation, lost: &Address, to: &Address) {
        if !self.is_link_blocked(lost, to) {
            self.schedule_arrival(simulation, lost, to, Arrival::Disconnected(lost.clone()), false);
        }
    }

    fn is_link_blocked(&self, from: &Address, to: &Address) -> bool {
        self.blocked_links.iter().any(|cut| cut.0 == *from && cut.1 == *to)
    }
}

impl Endpoint {
    fn set_arrival_timer(&mut self, simulation: &Simulation) {
        self.arrival_timer =
            self.inbox.first_key_value().map(|(key, _)| simulation.sleep_until(key.0));
        if let (Some(alarm), Some(waker)) = (&self.arrival_timer, &self.waker) {
            alarm.register_waker(waker);
        }
    }
}

impl Transport for MemoryTransport {
    fn send(&mut self, to: &Address, frame: Vec<u8>) {
        assert!(frame.len() <= FRAME_BYTES_MAX, "a frame of {} bytes", frame.len());
        let (simulation, state) = (&self.network.simulation, &mut *self.network.state.borrow_mut());
        let from = &self.address;
        let is_filtered = state.frame_filter.as_mut().is_some_and(|passes| !passes(to, &frame));
        if is_filtered || state.is_link_blocked(from, to) {
            return;
        }
        if state.endpoints.get(to).is_some_and(|it| !it.is_bound && it.refuses_connections) {
            return state.report_disconnect(simulation, to, from);
        }
        if let Some(rate) = state.conditions.bytes_per_second {
            let busy_until = &mut state.endpoints.get_mut(from).expect("it is bound").busy_until;
            *busy_until = simulation.now().max(*busy_until)
                + Micros(frame.len() as u64 * 1_000_000 / rate.max(1));
        }
        if simulation.chance(state.conditions.drop_percent) {
            if simulation.chance(20) {
                state.report_disconnect(simulation, to, from);
            }
            return;
        }
        if simulation.chance(state.conditions.duplicate_percent) {
            state.schedule_arrival(simulation, from, to, Arrival::Frame(frame.clone()), true);
        }
        let is_late = simulation.chance(state.conditions.late_percent);
        state.schedule_arrival(simulation, from, to, Arrival::Frame(frame), is_late);
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Arrival> {
        let (simulation, mut state) = (&self.network.simulation, self.network.state.borrow_mut());
        let endpoint = state.endpoints.get_mut(&self.address).expect("it is bound");
        if let Some(due) = endpoint.inbox.first_entry().filter(|it| it.key().0 <= simulation.now())
        {
            return Poll::Ready(due.remove());
        }
        endpoint.waker = Some(context.waker().clone());
        endpoint.set_arrival_timer(simulation);
        Poll::Pending
    }
}

/// Unbinds the address. The seed decides whether peers see a disconnect or only silence.
impl Drop for MemoryTransport {
    fn drop(&mut self) {
        let (simulation, mut state) = (&self.network.simulation, self.network.state.borrow_mut());
        let endpoint = state.endpoints.get_mut(&self.address).expect("it is bound");
        let refuses = simulation.chance(50);
        (endpoint.is_bound, endpoint.refuses_connections) = (false, refuses);
        (endpoint.waker, endpoint.arrival_timer) = (None, None);
        for peer in std::mem::take(&mut endpoint.last_arrival_times).into_keys().filter(|_| refuses)
        {
            state.report_disconnect(simulation, &self.address, &peer);
        }
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Network").field(&self.state.borrow().conditions).finish()
    }
}

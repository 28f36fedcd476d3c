//! A gateway's knowledge of its node and cluster: the view, the settings and the parameters of `CONFIG SET`.

mod listeners;
mod listing;
mod outages;
mod parameters;
mod sentinel;
mod settings;
mod view;

pub(crate) use listeners::{AcceptingListener, Listeners, RedisMode};
pub(crate) use listing::{ALL_SLOTS, Listing, SlotRanges, first_slot_from};
pub(crate) use outages::Outages;
pub(crate) use parameters::{
    BULK_LEN_MAX, ChangeTime, ClientClass, LOG_LEVELS, NodeParameters, Parameter, ParameterChange,
    QUERY_BUFFER_MAX, REQUEST_SIZE_LIMIT_MIN,
};
pub(crate) use sentinel::{
    MASTER_NAMES_SETTING, REPLICA_ROLE_SETTING, SentinelEvent, WITHOUT_PASSWORD_SETTING,
};
pub(crate) use settings::REDIS_VERSION;
pub use settings::Settings;
pub(crate) use view::{Endpoint, host_and_port};
pub use view::{NodeStats, NodeView, TopologyView};

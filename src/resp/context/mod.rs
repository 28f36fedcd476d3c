//! The state that all gateway subsystems share: the connections, the calls in flight, and the outputs.
//!
//! A subsystem's functions take its own state, a [`Context`], and the state of lower subsystems where needed.

mod admission;
mod admission_queues;
mod availability;
mod calls;
mod drop_reason;
mod fast_path;
mod flow;
mod limits;
mod long_calls;
mod messages;
mod output;
mod pause;
mod resending;
mod resume;
mod service;
mod spooling;
mod state;
mod submit;

pub use availability::LoadingProgress;
pub use drop_reason::DropReason;
pub(crate) use fast_path::{FastBatch, FastRead, Offer, Target};
pub use messages::Message;
pub(crate) use messages::{
    CoreQuery, CoreReply, MessageBody, Pause, SubscriptionChange, sum_reports,
};
pub use output::Output;
pub(crate) use service::touches_data;
pub(crate) use state::{Context, FlowControl};
pub(crate) use submit::{build_call, push_scope_and_name, write_scope_and_name};

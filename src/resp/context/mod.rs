//! What all topics share: the connections, the calls in flight, and the outputs.
//!
//! A topic's functions take their own state and a [`Context`], and the state of lower topics where they need it.

mod calls;
mod cut;
mod flow;
mod limits;
mod loading;
mod long_calls;
mod messages;
mod output;
mod pause;
mod progress;
mod resending;
mod service;
mod state;
mod submit;

pub use cut::CutReason;
pub use loading::Loading;
pub use messages::Message;
pub(crate) use messages::{Content, Part, Pause, Question, sum_of};
pub use output::Output;
pub(crate) use service::touches_data;
pub(crate) use state::{Context, Flow};
pub(crate) use submit::{rope_of, write_head};

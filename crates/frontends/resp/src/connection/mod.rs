//! The server's side of a client connection: everything that a command goes through, whichever command it is.
//!
//! `session` has the state. A command takes this way:
//!
//! | step | modules |
//! | --- | --- |
//! | Bytes are buffered and parsed, unless too much is in flight. | `input`, `flow_control` |
//! | The command is looked up and checked, may have to wait, and goes to its handler in `commands`. | `dispatch`, `auth`, `order`, `slots_to_validate` |
//! | The handler sees only a narrow context, with the state of its client. | `command_context`, `wait_context`, `client` |
//! | The handler replies at once, or makes requests to the store or the driver. | `submit`, `sending`, `envelope`, `fast_path`, `part`, `pending_action` |
//! | A request is held back if it must follow one for another slot. | `pipeline` |
//! | Outcomes arrive in any order, and become replies in the order of the commands. | `completion`, `reply_queue`, `reply`, `output` |
//! | Messages that have arrived meanwhile follow the reply. | `pushes` |
//! | The command is counted, and logged if it is administrative. | `statistics`, `audit` |
//!
//! The commands of one connection take effect in order within each slot: their requests name the connection as their stream,
//! and the store keeps the order of a stream. A command on all keys (FLUSHALL, SCAN, DBSIZE) runs alone: it waits for all
//! commands before it, and those after it wait for it.

mod audit;
pub(crate) mod auth;
mod client;
mod command_context;
mod completion;
pub(crate) mod context;
mod dispatch;
mod envelope;
mod fast_path;
mod flow_control;
pub(crate) mod identity;
mod input;
pub(crate) mod numbering;
mod order;
pub(crate) mod output;
pub(crate) mod part;
pub(crate) mod pending_action;
mod pipeline;
pub(crate) mod pushes;
pub(crate) mod reply;
mod reply_queue;
pub(crate) mod routing;
mod sending;
pub(crate) mod session;
mod slots_to_validate;
mod statistics;
mod submit;
mod wait_context;

pub(crate) use client::Client;
pub(crate) use command_context::CommandContext;
pub(crate) use context::ClientContext;
pub(crate) use context::NodeView;
pub(crate) use context::StoreInfo;
pub(crate) use flow_control::accounting::ARGUMENT_BYTES;
pub use flow_control::budget::ClientMemory;
pub(crate) use part::Part;
pub(crate) use pending_action::PendingAction;
pub use pipeline::PipelineOrder;
pub(crate) use session::ClientSession;
pub(crate) use wait_context::WaitContext;

//! The server's side of a client connection: everything that a command goes through, whichever command it is.
//!
//! `session` has the state. A command takes this way:
//!
//! | step | modules |
//! | --- | --- |
//! | Bytes are buffered and parsed, unless too much is in flight. | `input`, `flow_control` |
//! | The command is looked up and checked, may have to wait, and goes to its handler in `commands`. | `dispatch`, `auth`, `order` |
//! | The handler replies at once, or makes requests to the store or the driver. | `sending`, `fast_path`, `scatter_gather`, `pending_action` |
//! | A request is held back if it must follow one for another slot. | `pipeline` |
//! | Outcomes arrive in any order, and become replies in the order of the commands. | `completion`, `reply_queue`, `reply`, `output` |
//! | Messages that have arrived meanwhile follow the reply. | `pushes` |
//! | The command is counted, and logged if it is administrative. | `statistics`, `audit` |
//!
//! The commands of one connection take effect in order within each slot: their requests name the connection as their stream,
//! and the store keeps the order of a stream. A command on all keys (FLUSHALL, SCAN, DBSIZE) runs alone: it waits for all
//! commands before it, and those after it wait for it.

pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod completion;
pub(crate) mod context;
pub(crate) mod dispatch;
pub(crate) mod fast_path;
pub(crate) mod flow_control;
pub(crate) mod identity;
pub(crate) mod input;
pub(crate) mod numbering;
pub(crate) mod order;
pub(crate) mod output;
pub(crate) mod part;
pub(crate) mod pending_action;
pub(crate) mod pipeline;
pub(crate) mod pushes;
pub(crate) mod reply;
pub(crate) mod reply_queue;
pub(crate) mod routing;
pub(crate) mod scatter_gather;
pub(crate) mod sending;
pub(crate) mod session;
pub(crate) mod statistics;

pub(crate) use context::ClientContext;
pub(crate) use context::NodeView;
pub(crate) use context::StoreInfo;
pub(crate) use part::Part;
pub(crate) use pending_action::PendingAction;
pub(crate) use session::ClientSession;

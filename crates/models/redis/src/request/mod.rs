//! What a node asks of the cluster for its client, where that runs, and how it is encoded.
//!
//! A command becomes a [`Request`] once, on its client's node. The [`router`] chooses a shard or a coordinator for it, and
//! [`wire`] encodes it for that destination. The encoding is stored in logs and read by older releases, so it cannot follow
//! these types. Whoever holds an encoded request reads it through the same [`View`] as a typed one.
//!
//! | file | contents |
//! | --- | --- |
//! | `typed` | [`Request`] and its [`Work`] |
//! | `step`, `script` | one command, script call or internal operation |
//! | `view` | what can be asked of a request in either form, and its [`Scope`] |
//! | `router` | the choice between a shard and a coordinator |
//! | `wire` | the conversion to and from the bodies of messages |
//! | `stored_code` | the reads by which a node gets scripts and functions |

pub mod router;
mod script;
mod step;
mod stored_code;
mod typed;
mod view;
pub mod wire;

pub use crate::commands::Internal;
pub use script::{ScriptCall, ScriptMode};
pub use step::{Access, Step, StepView};
pub use typed::{GatheredStep, Request, SHARED_DATABASE, Watches, Work};
pub use view::{Scope, View};

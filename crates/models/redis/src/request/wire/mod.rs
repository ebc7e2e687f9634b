//! Converts requests to and from the bodies of messages and log entries.
//!
//! On the wire, every step is a list of words like a Redis command, and a request has one form for a shard and another for a
//! coordinator. Logs store these bytes, older releases read them, and sessions recognize a retry by their hash. So their
//! peculiarities have to stay, and this module keeps them from the rest of the code.
//!
//! | file | contents |
//! | --- | --- |
//! | `encoding` | from a typed request to a body |
//! | `body` | reads a body, and converts it between the forms for a shard and for a coordinator |
//! | `words` | the words of one step |
//! | `marker` | the borders between the steps of a gathered pipeline |

mod body;
mod encoding;
mod marker;
mod words;

pub(crate) use body::status_query;
pub use body::{BodyView, cross_shard, readdress, scripted, scripted_read};
pub use encoding::{encode, encode_commands, encode_step};
pub use marker::{Marker, gathered_steps};
pub(crate) use words::as_sent;
pub use words::last_ids;

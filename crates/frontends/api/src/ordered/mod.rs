//! Calls on ordered keys, and the permissions that they need.

mod call;
mod rights;

pub use call::Call;
pub use quorate_store::ReadFrom;
pub use rights::{authorize, authorize_dangerous, authorize_dangerous_call, authorize_read, authorize_write};
pub(crate) use rights::{may, may_in};

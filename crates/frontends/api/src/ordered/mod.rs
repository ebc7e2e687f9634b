//! Calls on the ordered key spaces of TiKV's clients (`raw` and `txn`). `call` has the typed requests, and
//! `rights` the permissions that they need.

mod call;
mod rights;

pub use call::Call;
pub use quorate_store::ReadFrom;
pub use rights::{authorize, authorize_read, authorize_write, reach};
pub(crate) use rights::{may_destroy, may_in, may_on};

//! Users and their rules, as Redis 7.0 has them: who may log in, and run which commands on which keys and channels.
//!
//! Nothing here does I/O or reads a clock. The store brings a [`Table`] to every node as bytes, and the server asks a
//! connection's [`Login`] before each command.
//!
//! | module | subject |
//! | --- | --- |
//! | `catalog` | the commands that rules can name, and their categories |
//! | `commands` | a set of commands, and the rules that describe it |
//! | `selector` | commands together with keys and channels; judges a request |
//! | `rule` | the words of `ACL SETUSER` |
//! | `password` | hashes |
//! | `user`, `table` | one user; all of them, and changes |
//! | `backup` | users on their way into a backup and out of it |
//! | `login` | who a connection is, while users change |

mod backup;
mod catalog;
mod commands;
mod login;
mod password;
mod rule;
mod selector;
mod table;
mod user;

pub use backup::{Existing, Restored};
pub use catalog::{CATEGORIES, commands_in};
pub use login::Login;
pub use password::{Digest, SlowHash};
pub use rule::{ChangeError, Rules};
pub use selector::{Channels, Denial, Request, Rights, Selector};
pub use table::{Change, DEFAULT, Table};
pub use user::{PLACEHOLDER, User};

//! Users and access control lists (ACLs) as in Redis 7.0: who may log in, and which commands they may run on which keys
//! and channels.
//!
//! Nothing here does I/O or reads a clock. The store replicates the encoded [`Table`] to every node, and the server
//! consults a connection's [`Login`] before each command.
//!
//! | module | subject |
//! | --- | --- |
//! | `catalog` | the commands that rules can name, and their categories |
//! | `commands` | a set of commands, and the rules that describe it |
//! | `selector` | commands together with key and channel patterns; checks a request |
//! | `grants` | the key spaces in which a user's rules apply |
//! | `rule` | parses the arguments of `ACL SETUSER` |
//! | `password` | password hashes |
//! | `user`, `table` | one user; all users, and changes to them |
//! | `roles`, `etcd` | etcd's roles; what its calls for users and roles change |
//! | `token` | stands for a password for some time, on any node |
//! | `backup` | dumps and restores users |
//! | `login` | who may log in without a password; a connection's user, as the table changes |

mod backup;
mod catalog;
mod commands;
mod etcd;
mod grants;
mod login;
mod password;
mod roles;
mod rule;
mod selector;
mod table;
mod token;
mod user;

pub use backup::{Existing, Restored};
pub use catalog::{CATEGORIES, MODULE_CATEGORIES, commands_in};
pub use etcd::{AuthChange, AuthError, EtcdChange};
pub use login::{Login, Origin};
pub use password::{Digest, SlowHash};
pub use roles::{ROOT, is_valid_permission};
pub use rule::{ChangeError, Rules};
pub use selector::{Channels, CheckedCommand, Denial, Rights, Selector, Space};
pub use table::{Change, DEFAULT, Table};
pub use user::{PLACEHOLDER, User};

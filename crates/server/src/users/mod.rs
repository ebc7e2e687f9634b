//! What a node does for the logins and the `ACL` commands of its sessions.
//!
//! | file | duty |
//! | --- | --- |
//! | `hasher` | the thread that computes slow hashes |
//! | `logins` | whose password is checked next |
//! | `changes` | the table in force, and changes on their way to the controller |
//! | `refusals` | `ACL LOG` |

pub(crate) mod changes;
pub(crate) mod hasher;
pub(crate) mod logins;
pub(crate) mod refusals;

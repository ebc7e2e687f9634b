//! Redis's commands about the server: ACL, COMMAND, CONFIG, INFO and TIME.

pub(crate) mod acl;
pub(crate) mod command_info;
pub(crate) mod config;
pub(crate) mod info;

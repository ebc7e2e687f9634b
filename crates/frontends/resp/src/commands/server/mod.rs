//! Redis's commands about the server: ACL, COMMAND, CONFIG, INFO, MEMORY and the like.

pub(crate) mod acl;
pub(crate) mod command_info;
pub(crate) mod config;
pub(crate) mod info;
pub(crate) mod memory;
pub(crate) mod modules;

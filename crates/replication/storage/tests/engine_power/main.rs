//! The real engine on a device that loses power and fails.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod fjall_upgrade;
mod lsm;
mod power;
mod space;
#[path = "../support/mod.rs"]
mod support;

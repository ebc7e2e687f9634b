//! The messages, generated from `proto/`, where they are documented.

#![allow(missing_docs, non_snake_case, reason = "generated from the proto files")]

pub mod etcd;
pub mod inner;

/// The messages of [`etcd`] as a `FileDescriptorSet`.
pub const DESCRIPTOR: &[u8] = include_bytes!("etcd.pb");

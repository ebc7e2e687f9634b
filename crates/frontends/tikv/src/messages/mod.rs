//! The messages of `proto/`, as `scripts/grpc-messages` writes them. An enum is a module of constants.
#![allow(
    dead_code,
    non_snake_case,
    non_upper_case_globals,
    reason = "the protocol names them"
)]

pub(crate) mod coprocessor;
pub(crate) mod errorpb;
pub(crate) mod etcdserverpb;
pub(crate) mod health;
pub(crate) mod kvrpcpb;
pub(crate) mod meta_storagepb;
pub(crate) mod metapb;
pub(crate) mod pdpb;
pub(crate) mod tinykvpb;

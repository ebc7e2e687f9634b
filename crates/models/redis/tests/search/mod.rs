//! Search indexes over the keys of this model, on one shard and on several.

mod answers;
mod bad_input;
mod golden;
mod naive;
mod random;
mod shards;

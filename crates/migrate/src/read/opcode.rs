//! The opcodes of RDB records other than keys.

/// Defines the field names that template hashes share, from Redis 8.10 on.
pub(crate) const HASH_TEMPLATE: u8 = 242;
/// Only in Valkey: lists slots that were being migrated to the server.
pub(crate) const SLOT_IMPORT: u8 = 243;
/// Comes before a key to which a module has attached something, from Redis 8.6 on.
pub(crate) const KEY_META: u8 = 243;
pub(crate) const SLOT_INFO: u8 = 244;
pub(crate) const FUNCTIONS: u8 = quorate_model_redis::commands::dump::libraries::OPCODE;
pub(crate) const MODULE_AUX: u8 = 247;
pub(crate) const IDLE: u8 = 248;
pub(crate) const FREQUENCY: u8 = 249;
pub(crate) const AUX: u8 = 250;
pub(crate) const SIZES: u8 = 251;
pub(crate) const DEADLINE_MS: u8 = 252;
pub(crate) const DEADLINE_S: u8 = 253;
pub(crate) const SELECT: u8 = 254;
pub(crate) const END: u8 = 255;

//! Keeps clients from forging Sentinel's events on the client port, where the channels are shared with applications.
//!
//! Libraries connect to whichever address an event names, and send their password there.

use crate::commands::once;
use crate::commands::table::CommandSpec;
use crate::wire::Args;

/// The channels whose messages libraries parse and act on.
const CHANNELS: [&str; 6] = [
    super::Sentinel::SWITCH_CHANNEL,
    "+reboot",
    "+sentinel",
    "+slave",
    "+sdown",
    "-sdown",
];
pub(crate) const FORGERY: &str = "ERR this channel is reserved for Sentinel's events";

/// Whether only the node itself may publish on a channel.
#[must_use]
pub fn is_sentinel_channel(channel: &[u8]) -> bool {
    CHANNELS.iter().any(|reserved| reserved.as_bytes() == channel)
}

/// Whether a command publishes on such a channel.
pub(crate) fn is_forgery(spec: &CommandSpec, args: &Args) -> bool {
    match spec.name {
        "publish" | "spublish" => is_sentinel_channel(args.get(1)),
        "once" => once::inner(args).is_some_and(|(spec, inner)| is_forgery(spec, &inner)),
        _ => false,
    }
}

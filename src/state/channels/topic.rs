//! What clients can subscribe to.

use crate::resp::{Args, Proto};
use crate::state::clients::tracking::INVALIDATIONS;

/// The kind of a subscription.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Topic {
    /// A channel.
    Channel,
    /// All channels that match a pattern.
    Pattern,
    /// A shard channel (SSUBSCRIBE), which is independent of a channel with the same name.
    Shard,
}

impl Topic {
    /// All kinds.
    pub(crate) const ALL: [Topic; 3] = [Topic::Channel, Topic::Pattern, Topic::Shard];

    /// Returns the name in requests of coordinators.
    pub(crate) fn name(self) -> &'static str {
        ["channel", "pattern", "shard"][self as usize]
    }

    /// Returns the beginning of a message, up to its first element. The other elements are the pattern, if there is
    /// one, the channel and the text.
    #[inline]
    pub(crate) fn head(self, proto: Proto) -> &'static [u8] {
        match (self, proto) {
            (Topic::Channel, Proto::Resp2) => b"*3\r\n$7\r\nmessage\r\n",
            (Topic::Channel, Proto::Resp3) => b">3\r\n$7\r\nmessage\r\n",
            (Topic::Pattern, Proto::Resp2) => b"*4\r\n$8\r\npmessage\r\n",
            (Topic::Pattern, Proto::Resp3) => b">4\r\n$8\r\npmessage\r\n",
            (Topic::Shard, Proto::Resp2) => b"*3\r\n$8\r\nsmessage\r\n",
            (Topic::Shard, Proto::Resp3) => b">3\r\n$8\r\nsmessage\r\n",
        }
    }
}

/// A message to be published.
pub(crate) struct Publication<'a> {
    pub(crate) channel: &'a [u8],
    pub(crate) text: &'a [u8],
    /// Both as bulk strings, if the request has them in that form. That saves a copy.
    pub(crate) encoded: Option<&'a [u8]>,
}

impl<'a> Publication<'a> {
    /// Creates a message of the server itself.
    pub(crate) fn new(channel: &'a [u8], text: &'a [u8]) -> Self {
        Publication { channel, text, encoded: None }
    }

    /// Returns the message of PUBLISH or SPUBLISH.
    #[inline]
    pub(crate) fn of(args: Args<'a>) -> Self {
        Publication { channel: args.at(1), text: args.at(2), encoded: args.encoded_rest() }
    }
}

/// What clients subscribe to: a channel or a pattern, by its name.
pub(crate) type Subscription = (Topic, Vec<u8>);

/// Returns whether a channel is for keyspace notifications. Each node publishes those of its own keys.
pub(crate) fn is_of_events(channel: &[u8]) -> bool {
    const KINDS: [&str; 6] = [
        "keyspace@",
        "keyevent@",
        "subkeyspace@",
        "subkeyevent@",
        "subkeyspaceitem@",
        "subkeyspaceevent@",
    ];
    channel
        .strip_prefix(b"__")
        .is_some_and(|rest| KINDS.iter().any(|kind| rest.starts_with(kind.as_bytes())))
}

/// Returns whether a pattern or a channel begins as those for keyspace notifications do.
pub(crate) fn is_like_events(name: &[u8]) -> bool {
    name.starts_with(b"__key") || name.starts_with(b"__subkey")
}

/// Returns whether a node itself publishes to a channel, about its own keys. Such a channel belongs to every node,
/// others only to the node of their slot.
pub(crate) fn is_of_each_node(channel: &[u8]) -> bool {
    is_of_events(channel) || channel == INVALIDATIONS
}

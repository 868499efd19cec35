//! Decides which node publishes a message.
//!
//! Messages of different nodes reach a coordinator on different connections, and so in any order. Therefore, under
//! `atomicity strict`, the node of [`HOME_SLOT`] publishes the messages of all channels. Otherwise, the node of a channel's
//! own slot does.
//!
//! The members of a cluster do not switch between the two at the same time. So coordinators always subscribe to a channel at
//! both nodes, and either node publishes what a coordinator sends it. The node of the channel's own slot thus also knows
//! whether anybody listens. If nobody does, a script that publishes needs no other node.

use super::topic::{Topic, is_of_each_node};
use crate::slot::slot_of;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Scripts without keys also run at the node of this slot.
pub(crate) const HOME_SLOT: u16 = 0;

/// Like the rules of `colocate`, this holds for the whole process, whose members belong to one cluster.
static IS_IN_USE: AtomicBool = AtomicBool::new(false);

/// Sets whether this process sends messages to the node of [`HOME_SLOT`].
pub(crate) fn set_in_use(is_in_use: bool) {
    IS_IN_USE.store(is_in_use, Relaxed);
}

/// Returns whether the node of [`HOME_SLOT`] may publish the messages of a channel. It never does for shard channels and
/// keyspace notifications, which belong to the nodes of their keys.
#[inline]
pub(crate) fn may_publish(topic: Topic, channel: &[u8]) -> bool {
    topic == Topic::Channel && !is_of_each_node(channel)
}

/// Returns the slot whose node should publish to a channel now.
#[inline]
pub(crate) fn publishing_slot(topic: Topic, channel: &[u8]) -> u16 {
    if IS_IN_USE.load(Relaxed) && may_publish(topic, channel) {
        HOME_SLOT
    } else {
        slot_of(channel)
    }
}

/// Returns the two slots whose nodes may publish to a channel. They can be the same.
pub(crate) fn slots(topic: Topic, channel: &[u8]) -> [u16; 2] {
    let own = slot_of(channel);
    [own, if may_publish(topic, channel) { HOME_SLOT } else { own }]
}

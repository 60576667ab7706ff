//! Decides where a message is parked, and when a connection has no room for another one.
//!
//! A message that has been read must be kept, unless its publisher can be told with a nack. So one
//! message may exceed the bounds. It is an *excess*, and its connection's next publish is not read
//! until it has left. During an alarm, no publish is read at all while the node has no room.
//!
//! Wherever its content is, a message also has *entries* in memory, one for each queue that it waits
//! for. They have a bound of their own, because they are far larger than a small message.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::flow::{NodeRoom, ParkLocation, ParkRule, ParkingSpace};

use super::channel_state::ChannelState;
use super::connection_state::ConnectionState;
use super::flow::FlowControl;
use crate::base::limits::INCOMING_EXEMPT_BYTES;
use crate::resources::memory::buffer_share;

/// The memory that a parked message takes for each of its queues, besides its content.
pub(crate) const PARKED_ENTRY_BYTES: u64 = 320;

/// A channel with so many parked messages may use only half of the memory for entries, so that a
/// flood leaves room for other publishers.
const FLOOD_MESSAGES: u64 = 1_024;

impl FlowControl {
    /// Returns whether a channel that has parked so many messages may add entries.
    fn can_add_entries(&self, parked_messages: u64) -> bool {
        let divisor = if parked_messages < FLOOD_MESSAGES {
            1
        } else {
            2
        };
        self.memory.parked_entries.used() < buffer_share(self.alarms.admission_limit()) / divisor
    }

    /// Returns whether the node can park a message in memory, in addition to `staged_bytes`.
    fn can_park_in_memory(&self, bytes: u64, staged_bytes: u64) -> bool {
        let bytes_max = self
            .options
            .parked_memory_max_bytes
            .min(self.current_buffer_share());
        self.memory.parked.used() + bytes <= bytes_max && self.memory.can_park(bytes + staged_bytes)
    }

    /// Returns whether the node can park a message of this connection on disk.
    ///
    /// A connection that only publishes may do so at the temporary limit too, because its first
    /// message on disk slows the reading of its socket.
    fn can_park_on_disk(&self, connection: &ConnectionState, bytes: u64) -> bool {
        let parked_bytes = self.parked_disk_bytes.load(Ordering::Relaxed);
        !self.alarms.is_low_on_disk()
            && (!connection.flow.consumes() || self.disk.has_temp_space(parked_bytes))
            && parked_bytes + bytes <= self.options.parked_disk_max_bytes
    }

    /// Chooses the place of an excess. An excess outlives its connection, so clients that reconnect
    /// could add any number. An alarm then stops all reading, and otherwise this returns `None`.
    fn place_of_excess(&self, bytes: u64, fits_in_memory: bool) -> Option<ParkLocation> {
        // A small message takes no more memory than its connection's read buffer did.
        if fits_in_memory || self.alarms.is_low_on_disk() && bytes <= INCOMING_EXEMPT_BYTES {
            return Some(ParkLocation::Memory);
        }
        let (_, on_disk) = self.parked_bytes();
        let has_space = on_disk <= self.options.parked_disk_max_bytes.saturating_mul(2);
        (has_space || self.alarms.any()).then_some(ParkLocation::Disk)
    }

    /// Returns whether the next publish of a connection must stay unread.
    #[inline]
    pub(crate) fn has_no_room_for(&self, connection: &ConnectionState) -> bool {
        connection.flow.has_excess() || self.alarms.any() && self.is_parking_full()
    }

    #[cold]
    fn is_parking_full(&self) -> bool {
        let (in_memory, on_disk) = self.parked_bytes();
        if !self.can_add_entries(0) {
            true
        } else if self.alarms.is_low_on_disk() {
            // Large excesses go to disk even now, so that is bounded along with the memory.
            in_memory + on_disk >= self.options.parked_memory_max_bytes
                || !self.can_park_in_memory(1, 0)
        } else {
            on_disk > self.options.parked_disk_max_bytes
        }
    }
}

impl ChannelState {
    /// Chooses where to park a message of `len` bytes, and counts it there. Returns `None` if it
    /// must be refused.
    pub(crate) fn reserve_parking(
        self: &Arc<Self>,
        node_flow: &FlowControl,
        staged_bytes: u64,
        len: u64,
        rule: ParkRule,
    ) -> Option<ParkingSpace> {
        let options = &node_flow.options;
        let memory = node_flow.can_park_in_memory(len, staged_bytes);
        let mut room = NodeRoom {
            memory,
            spare_memory: memory
                && node_flow.memory.parked.used() < options.parked_memory_max_bytes / 2,
            disk: node_flow.can_park_on_disk(&self.connection, len)
                && self.spill.lock().len() + len <= 2 * options.bounds.spill_bytes,
            excess: node_flow.place_of_excess(len, memory),
        };
        let mut flow = self.flow.lock();
        if !node_flow.can_add_entries(flow.hold.parked_messages()) {
            room = NodeRoom {
                excess: room.excess,
                ..NodeRoom::default()
            };
        }
        let (space, effects) = flow.hold.park(len, rule, room);
        self.execute_effects(node_flow, &mut flow, effects);
        let space = space?;
        if space.is_excess {
            self.connection.flow.add_excess();
        }
        if space.place == ParkLocation::Memory && !memory {
            node_flow.memory.allow_excess(len);
        }
        Some(space)
    }

    /// Records that a message is no longer parked.
    pub(crate) fn unpark(self: &Arc<Self>, node_flow: &FlowControl, len: u64, space: ParkingSpace) {
        let mut flow = self.flow.lock();
        let effects = flow.hold.unpark(len, space.place);
        self.execute_effects(node_flow, &mut flow, effects);
        if space.is_excess {
            self.connection.flow.remove_excess();
        }
    }
}

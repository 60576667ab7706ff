//! The channels of one connection, indexed by number, with the states of the close handshake.
//!
//! The table also tracks which channels were *touched* (used) in the current turn, so that only
//! those have to run their end-of-turn work.

use broker::Channel;
use rustc_hash::FxHashMap;

use crate::assembler::Assembly;

/// The state of a channel number that is in use.
pub(crate) enum ChannelSlot {
    /// The channel is open.
    Open(Box<OpenChannel>),
    /// The server has sent `channel.close` and awaits `close-ok`. Frames that the client had
    /// already sent are ignored, except for those of the close handshake.
    Closing,
    /// Both sides sent `channel.close` at the same time, and the client's close counts as the reply
    /// to the server's. Some clients still send `close-ok` and some do not. The number may be
    /// reopened at once.
    CloseCrossed,
    /// The client closed the channel in this turn. Frames that it sent after its close, perhaps
    /// from another thread, are ignored.
    // rabbitmq: ignores them until the channel's process has exited
    ClosedByClient,
    /// The client has closed the channel, and `close-ok` waits until its publishes are stored.
    /// Frames are ignored, except for those of the close handshake.
    Storing,
}

/// An open channel.
pub(crate) struct OpenChannel {
    /// The broker's state of the channel.
    pub(crate) channel: Channel,
    /// The publish whose content is still arriving, if any.
    pub(crate) assembly: Option<Assembly>,
    /// Whether the channel was used since the last end of turn.
    pub(crate) touched: bool,
    /// Whether a `close-ok` for the previous channel with this number may still arrive. It is
    /// ignored.
    pub(crate) late_close_ok: bool,
    /// The server's `channel.flow` requests that the client has not replied to.
    pub(crate) pending_flows: PendingFlows,
}

/// Counts the server's `channel.flow` requests that have no reply yet. There can be several,
/// because a queue may change state faster than a client replies, and some clients never reply.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PendingFlows {
    pauses: u32,
    resumes: u32,
}

impl PendingFlows {
    /// Records that the server sent `channel.flow`.
    pub(crate) fn record_request(&mut self, active: bool) {
        let count = self.counter(active);
        *count = count.saturating_add(1);
    }

    /// Records a `flow-ok`, whose `active` flag may be the opposite of the request's. Returns
    /// `false` if no reply was outstanding.
    pub(crate) fn record_reply(&mut self, active: bool) -> bool {
        self.record_matching_reply(active) || self.record_matching_reply(!active)
    }

    /// Records a reply with the same `active` flag as a request. Returns `false` if no such request
    /// was outstanding.
    pub(crate) fn record_matching_reply(&mut self, active: bool) -> bool {
        let count = self.counter(active);
        let was_pending = *count > 0;
        *count = count.saturating_sub(1);
        was_pending
    }

    fn counter(&mut self, active: bool) -> &mut u32 {
        if active {
            &mut self.resumes
        } else {
            &mut self.pauses
        }
    }
}

/// All channels of a connection. It holds at most `channel_max` open or closing channels, and at
/// most 65,535 slots for crossed closes.
pub(crate) struct ChannelTable {
    slots: FxHashMap<u16, ChannelSlot>,
    /// The number of channels that are open or await `close-ok`.
    in_use: usize,
    channel_max: u16,
    touched: Vec<u16>,
    /// The numbers that may be in the state [`ChannelSlot::ClosedByClient`].
    closed_by_client: Vec<u16>,
}

impl ChannelTable {
    pub(crate) fn new(channel_max: u16) -> Self {
        Self {
            slots: FxHashMap::default(),
            in_use: 0,
            channel_max,
            touched: Vec::new(),
            closed_by_client: Vec::new(),
        }
    }

    /// Returns the negotiated limit on the number of open channels.
    pub(crate) fn channel_max(&self) -> u16 {
        self.channel_max
    }

    /// Returns whether opening another channel would exceed `channel_max`.
    // rabbitmq: channel_max limits the count, not the ids
    pub(crate) fn is_full(&self) -> bool {
        self.in_use >= usize::from(self.channel_max)
    }

    pub(crate) fn slot(&mut self, number: u16) -> Option<&mut ChannelSlot> {
        self.slots.get_mut(&number)
    }

    /// Returns the channel if it is open.
    pub(crate) fn get_open(&mut self, number: u16) -> Option<&mut OpenChannel> {
        match self.slots.get_mut(&number) {
            Some(ChannelSlot::Open(open)) => Some(open),
            _ => None,
        }
    }

    /// Inserts a new channel. The caller has checked that the number is free and the table is not
    /// full.
    pub(crate) fn insert(&mut self, number: u16, channel: Channel) {
        let late_close_ok = matches!(self.slots.get(&number), Some(ChannelSlot::CloseCrossed));
        let open = OpenChannel {
            channel,
            assembly: None,
            touched: false,
            late_close_ok,
            pending_flows: PendingFlows::default(),
        };
        self.slots.insert(number, ChannelSlot::Open(Box::new(open)));
        self.in_use += 1;
    }

    /// Removes and returns an open channel. Its slot then awaits `close-ok`.
    pub(crate) fn begin_close(&mut self, number: u16) -> Option<OpenChannel> {
        match self.slots.get_mut(&number) {
            Some(slot @ ChannelSlot::Open(_)) => {
                match std::mem::replace(slot, ChannelSlot::Closing) {
                    ChannelSlot::Open(open) => Some(*open),
                    ChannelSlot::Closing
                    | ChannelSlot::CloseCrossed
                    | ChannelSlot::ClosedByClient
                    | ChannelSlot::Storing => None,
                }
            }
            _ => None,
        }
    }

    /// Records that the client's `channel.close` crossed the server's.
    pub(crate) fn mark_close_crossed(&mut self, number: u16) {
        if let Some(slot @ ChannelSlot::Closing) = self.slots.get_mut(&number) {
            *slot = ChannelSlot::CloseCrossed;
            self.in_use -= 1;
        }
    }

    /// Removes and returns an open channel that the client has closed.
    pub(crate) fn close_by_client(&mut self, number: u16) -> Option<OpenChannel> {
        let open = self.remove(number)?;
        self.slots.insert(number, ChannelSlot::ClosedByClient);
        self.closed_by_client.push(number);
        Some(open)
    }

    /// Keeps the number of a channel that the client has just closed in use.
    pub(crate) fn begin_storing(&mut self, number: u16) {
        if let Some(slot @ (ChannelSlot::CloseCrossed | ChannelSlot::ClosedByClient)) =
            self.slots.get_mut(&number)
        {
            *slot = ChannelSlot::Storing;
            self.in_use += 1;
        }
    }

    /// Undoes [`ChannelTable::begin_storing`]. The close may have crossed the server's, so the
    /// client's `close-ok` stays allowed.
    pub(crate) fn end_storing(&mut self, number: u16) {
        if let Some(slot @ ChannelSlot::Storing) = self.slots.get_mut(&number) {
            *slot = ChannelSlot::CloseCrossed;
            self.in_use -= 1;
        }
    }

    /// Frees the numbers that the client closed in an earlier turn. From now on, using one of them
    /// without reopening it is a protocol error.
    pub(crate) fn begin_turn(&mut self) {
        for number in self.closed_by_client.drain(..) {
            if let Some(ChannelSlot::ClosedByClient) = self.slots.get(&number) {
                self.slots.remove(&number);
            }
        }
    }

    /// Frees the number. Returns the channel if it was open.
    pub(crate) fn remove(&mut self, number: u16) -> Option<OpenChannel> {
        match self.slots.remove(&number)? {
            ChannelSlot::Open(open) => {
                self.in_use -= 1;
                Some(*open)
            }
            ChannelSlot::Closing | ChannelSlot::Storing => {
                self.in_use -= 1;
                None
            }
            ChannelSlot::CloseCrossed | ChannelSlot::ClosedByClient => None,
        }
    }

    /// Lets all open channels release their spare memory.
    pub(crate) fn release_memory(&mut self) {
        for slot in self.slots.values_mut() {
            if let ChannelSlot::Open(open) = slot {
                open.channel.release_buffers();
            }
        }
    }

    /// Returns an open channel and marks it as having work to finish at the end of the turn.
    pub(crate) fn touch(&mut self, number: u16) -> Option<&mut OpenChannel> {
        match self.slots.get_mut(&number) {
            Some(ChannelSlot::Open(open)) => {
                if !open.touched {
                    open.touched = true;
                    self.touched.push(number);
                }
                Some(open)
            }
            _ => None,
        }
    }

    /// Returns the open channels that were touched in this turn.
    pub(crate) fn touched(&self) -> impl Iterator<Item = &OpenChannel> {
        let slots = self.touched.iter().map(|number| self.slots.get(number));
        slots.filter_map(|slot| match slot {
            Some(ChannelSlot::Open(open)) => Some(&**open),
            _ => None,
        })
    }

    /// Ends the turn of every touched channel, in the order of their first touch.
    pub(crate) fn end_turn(&mut self) {
        for number in self.touched.drain(..) {
            if let Some(ChannelSlot::Open(open)) = self.slots.get_mut(&number)
                && std::mem::take(&mut open.touched)
            {
                open.channel.end_turn();
            }
        }
    }

    /// Returns all open channels.
    pub(crate) fn all_open(&mut self) -> impl Iterator<Item = &mut OpenChannel> {
        self.slots.values_mut().filter_map(|slot| match slot {
            ChannelSlot::Open(open) => Some(&mut **open),
            ChannelSlot::Closing
            | ChannelSlot::CloseCrossed
            | ChannelSlot::ClosedByClient
            | ChannelSlot::Storing => None,
        })
    }

    /// Empties the table and returns the channels that were open.
    pub(crate) fn take_all(&mut self) -> Vec<OpenChannel> {
        self.touched.clear();
        self.in_use = 0;
        let slots = std::mem::take(&mut self.slots);
        slots
            .into_values()
            .filter_map(|slot| match slot {
                ChannelSlot::Open(open) => Some(*open),
                ChannelSlot::Closing
                | ChannelSlot::CloseCrossed
                | ChannelSlot::ClosedByClient
                | ChannelSlot::Storing => None,
            })
            .collect()
    }
}

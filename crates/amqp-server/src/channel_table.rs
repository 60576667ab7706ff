//! The channels of one connection, indexed by number, with the states of the close handshake.
//!
//! The table also tracks which channels were *touched* (used) in the current turn, so that only
//! those have to run their end-of-turn work.

use broker::Channel;
use rustc_hash::FxHashMap;

use crate::assembler::Assembly;

/// The state of a channel number that is in use.
pub(crate) enum Slot {
    /// The channel is open.
    Open(Box<OpenChannel>),
    /// The server has sent `channel.close` and awaits `close-ok`. Frames that the client had
    /// already sent are ignored, except for those of the close handshake.
    Closing,
    /// Both sides sent `channel.close` at the same time, and the client's close counts as the reply
    /// to the server's. Some clients still send `close-ok` and some do not. The number may be
    /// reopened at once.
    Crossed,
    /// The client closed the channel in this turn. Frames that it sent after its close, perhaps
    /// from another thread, are ignored.
    // rabbitmq: ignores them until the channel's process has exited
    Ended,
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
    pub(crate) flows_asked: FlowsAsked,
}

/// Counts the server's `channel.flow` requests that have no reply yet. There can be several,
/// because a queue may change state faster than a client replies, and some clients never reply.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FlowsAsked {
    pauses: u32,
    resumes: u32,
}

impl FlowsAsked {
    /// Records that the server sent `channel.flow`.
    pub(crate) fn ask(&mut self, active: bool) {
        let count = self.of(active);
        *count = count.saturating_add(1);
    }

    /// Records a `flow-ok`, whose `active` flag may be the opposite of the request's. Returns
    /// `false` if no reply was outstanding.
    pub(crate) fn answer(&mut self, active: bool) -> bool {
        self.echo(active) || self.echo(!active)
    }

    /// Records a reply with the same `active` flag as a request. Returns `false` if no such request
    /// was outstanding.
    pub(crate) fn echo(&mut self, active: bool) -> bool {
        let count = self.of(active);
        let was_asked = *count > 0;
        *count = count.saturating_sub(1);
        was_asked
    }

    fn of(&mut self, active: bool) -> &mut u32 {
        match active {
            true => &mut self.resumes,
            false => &mut self.pauses,
        }
    }
}

/// All channels of a connection. It holds at most `channel_max` open or closing channels, and at
/// most 65,535 slots for crossed closes.
pub(crate) struct ChannelTable {
    slots: FxHashMap<u16, Slot>,
    /// The number of channels that are open or await `close-ok`.
    counted: usize,
    channel_max: u16,
    touched: Vec<u16>,
    /// The numbers that may be in the state [`ChannelSlot::ClosedByClient`].
    ended: Vec<u16>,
}

impl ChannelTable {
    pub(crate) fn new(channel_max: u16) -> Self {
        Self {
            slots: FxHashMap::default(),
            counted: 0,
            channel_max,
            touched: Vec::new(),
            ended: Vec::new(),
        }
    }

    /// Returns the negotiated limit on the number of open channels.
    pub(crate) fn channel_max(&self) -> u16 {
        self.channel_max
    }

    /// Returns whether opening another channel would exceed `channel_max`.
    // rabbitmq: channel_max limits the count, not the ids
    pub(crate) fn is_full(&self) -> bool {
        self.counted >= usize::from(self.channel_max)
    }

    pub(crate) fn slot(&mut self, number: u16) -> Option<&mut Slot> {
        self.slots.get_mut(&number)
    }

    /// Returns the channel if it is open.
    pub(crate) fn open(&mut self, number: u16) -> Option<&mut OpenChannel> {
        match self.slots.get_mut(&number) {
            Some(Slot::Open(open)) => Some(open),
            _ => None,
        }
    }

    /// Inserts a new channel. The caller has checked that the number is free and the table is not
    /// full.
    pub(crate) fn insert(&mut self, number: u16, channel: Channel) {
        let late_close_ok = matches!(self.slots.get(&number), Some(Slot::Crossed));
        let open = OpenChannel {
            channel,
            assembly: None,
            touched: false,
            late_close_ok,
            flows_asked: FlowsAsked::default(),
        };
        self.slots.insert(number, Slot::Open(Box::new(open)));
        self.counted += 1;
    }

    /// Removes and returns an open channel. Its slot then awaits `close-ok`.
    pub(crate) fn begin_close(&mut self, number: u16) -> Option<OpenChannel> {
        match self.slots.get_mut(&number) {
            Some(slot @ Slot::Open(_)) => match std::mem::replace(slot, Slot::Closing) {
                Slot::Open(open) => Some(*open),
                Slot::Closing | Slot::Crossed | Slot::Ended => None,
            },
            _ => None,
        }
    }

    /// Records that the client's `channel.close` crossed the server's.
    pub(crate) fn cross(&mut self, number: u16) {
        if let Some(slot @ Slot::Closing) = self.slots.get_mut(&number) {
            *slot = Slot::Crossed;
            self.counted -= 1;
        }
    }

    /// Removes and returns an open channel that the client has closed.
    pub(crate) fn end(&mut self, number: u16) -> Option<OpenChannel> {
        let open = self.remove(number)?;
        self.slots.insert(number, Slot::Ended);
        self.ended.push(number);
        Some(open)
    }

    /// Frees the numbers that the client closed in an earlier turn. From now on, using one of them
    /// without reopening it is a protocol error.
    pub(crate) fn begin_turn(&mut self) {
        for number in self.ended.drain(..) {
            if let Some(Slot::Ended) = self.slots.get(&number) {
                self.slots.remove(&number);
            }
        }
    }

    /// Frees the number. Returns the channel if it was open.
    pub(crate) fn remove(&mut self, number: u16) -> Option<OpenChannel> {
        match self.slots.remove(&number)? {
            Slot::Open(open) => {
                self.counted -= 1;
                Some(*open)
            }
            Slot::Closing => {
                self.counted -= 1;
                None
            }
            Slot::Crossed | Slot::Ended => None,
        }
    }

    /// Lets all open channels release their spare memory.
    pub(crate) fn rest(&mut self) {
        for slot in self.slots.values_mut() {
            if let Slot::Open(open) = slot {
                open.channel.rest();
            }
        }
    }

    /// Returns an open channel and marks it as having work to finish at the end of the turn.
    pub(crate) fn touch(&mut self, number: u16) -> Option<&mut OpenChannel> {
        match self.slots.get_mut(&number) {
            Some(Slot::Open(open)) => {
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
            Some(Slot::Open(open)) => Some(&**open),
            _ => None,
        })
    }

    /// Ends the turn of every touched channel, in the order of their first touch.
    pub(crate) fn end_turn(&mut self) {
        for number in self.touched.drain(..) {
            if let Some(Slot::Open(open)) = self.slots.get_mut(&number)
                && std::mem::take(&mut open.touched)
            {
                open.channel.end_turn();
            }
        }
    }

    /// Returns all open channels.
    pub(crate) fn all_open(&mut self) -> impl Iterator<Item = &mut OpenChannel> {
        self.slots.values_mut().filter_map(|slot| match slot {
            Slot::Open(open) => Some(&mut **open),
            Slot::Closing | Slot::Crossed | Slot::Ended => None,
        })
    }

    /// Empties the table and returns the channels that were open.
    pub(crate) fn take_all(&mut self) -> Vec<OpenChannel> {
        self.touched.clear();
        self.counted = 0;
        let slots = std::mem::take(&mut self.slots);
        slots
            .into_values()
            .filter_map(|slot| match slot {
                Slot::Open(open) => Some(*open),
                Slot::Closing | Slot::Crossed | Slot::Ended => None,
            })
            .collect()
    }
}

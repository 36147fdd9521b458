//! Connections between members. Each direction keeps its order, as a TCP connection does.

use std::collections::{BTreeMap, VecDeque};

use metastore_messages::peer::Packet;

/// Packets that may wait in one direction. When there are more, new ones are lost.
const PACKETS_MAX: usize = 200;

/// From one member to another, by their slots.
pub(super) type Direction = (usize, usize);

#[derive(Default)]
struct Link {
    /// With the time at which each arrives.
    packets: VecDeque<(i64, Packet)>,
    is_cut: bool,
}

#[derive(Default)]
pub(crate) struct Network {
    links: BTreeMap<Direction, Link>,
    /// Packets that keep no order, with the time at which each arrives.
    apart: Vec<(i64, Direction, Packet)>,
}

impl Network {
    /// Sends a packet. Returns `false` if it is lost, and the sender knows it.
    pub(crate) fn send(&mut self, direction: Direction, packet: Packet, arrives_at: i64) -> bool {
        let link = self.links.entry(direction).or_default();
        let before = link.packets.back().map_or(0, |(at, _)| *at);
        let has_space = link.packets.len() < PACKETS_MAX;
        if has_space {
            link.packets.push_back((arrives_at.max(before), packet));
        }
        has_space
    }

    /// Sends a packet that may overtake others.
    pub(crate) fn send_apart(&mut self, direction: Direction, packet: Packet, arrives_at: i64) {
        self.apart.push((arrives_at, direction, packet));
    }

    /// The next packet that has arrived by now.
    pub(crate) fn arrived(&mut self, now_ms: i64) -> Option<(Direction, Packet)> {
        if let Some(slot) = self.apart.iter().position(|(at, ..)| *at <= now_ms) {
            let (_, direction, packet) = self.apart.swap_remove(slot);
            return Some((direction, packet));
        }
        for (direction, link) in &mut self.links {
            if !link.is_cut && link.packets.front().is_some_and(|(at, _)| *at <= now_ms) {
                return link.packets.pop_front().map(|(_, packet)| (*direction, packet));
            }
        }
        None
    }

    /// Nothing arrives in this direction until [`Self::heal`].
    pub(crate) fn cut(&mut self, direction: Direction) {
        self.links.entry(direction).or_default().is_cut = true;
    }

    pub(crate) fn is_cut(&self, direction: Direction) -> bool {
        self.links.get(&direction).is_some_and(|link| link.is_cut)
    }

    /// The oldest packet on its way is lost, and the connection stays.
    pub(crate) fn swallow(&mut self, direction: Direction) {
        self.links.entry(direction).or_default().packets.pop_front();
    }

    pub(crate) fn heal(&mut self) {
        self.links.values_mut().for_each(|link| link.is_cut = false);
    }

    /// The connection breaks: the last `lost` packets on their way are gone.
    pub(crate) fn break_off(&mut self, direction: Direction, lost: usize) {
        let link = self.links.entry(direction).or_default();
        link.packets.truncate(link.packets.len().saturating_sub(lost));
    }
}

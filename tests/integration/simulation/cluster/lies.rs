//! Planted bugs of several members that show in their packets. The checkers must find each of them.

use metastore_core::replica::Input;
use metastore_messages::peer::{Message, Packet, ReadIndex};

use super::world::Cluster;
use crate::run::Plan;

// Numbers of raft-rs (`MessageType`).
const HEARTBEAT: u32 = 8;
const HEARTBEAT_RESPONSE: u32 = 9;

impl Cluster {
    /// Changes a packet that member `from` sends to member `to`, or gives them a packet that no
    /// member sent.
    pub(super) fn lie(&mut self, from: usize, to: usize, packet: &mut Packet) {
        match self.plan {
            Plan::ReadWithoutQuorum => self.forge_quorum(from, to, packet),
            Plan::RepeatReadIndex => self.repeat_read_index(from, to, packet),
            Plan::HideLineages => packet.messages.iter_mut().for_each(|it| it.lineage = None),
            Plan::SpareNoMember => packet.is_spare = None,
            Plan::IgnoreExpiry => packet.forwarded.iter_mut().for_each(|it| it.expires_at = None),
            Plan::RepeatProposals => {
                if let Some(last) = packet.forwarded.last().cloned() {
                    let number = last.number + 1;
                    packet.forwarded.push(metastore_messages::peer::Forwarded { number, ..last });
                }
            }
            _ => {}
        }
    }

    /// The leader has a response to each heartbeat, also when the other member is out of reach.
    fn forge_quorum(&self, from: usize, to: usize, packet: &Packet) {
        let heartbeats = packet.messages.iter().filter(|it| it.kind == HEARTBEAT);
        let response = |heartbeat: &Message| Message {
            kind: HEARTBEAT_RESPONSE,
            term: heartbeat.term,
            context: heartbeat.context.clone(),
            ..Message::default()
        };
        let packet = Packet { messages: heartbeats.map(response).collect(), ..Packet::default() };
        self.nodes[from].give(Input::Packet { from: self.nodes[to].id, packet });
    }

    /// A member takes the response to an earlier ReadIndex request for that to its next one.
    fn repeat_read_index(&mut self, from: usize, to: usize, packet: &Packet) {
        if let Some(response) = packet.read_index {
            self.nodes[to].newest_read_index = response.index;
        }
        let question = packet.question;
        let index = self.nodes[from].newest_read_index;
        if question > 0 && index > 0 {
            let read_index = Some(ReadIndex { question, index });
            let packet = Packet { read_index, ..Packet::default() };
            self.nodes[from].give(Input::Packet { from: self.nodes[to].id, packet });
        }
    }
}

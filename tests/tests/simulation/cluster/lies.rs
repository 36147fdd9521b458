//! Planted bugs of several members that show in their packets. The judges must find each of them.

use metastore_core::replica::Input;
use metastore_proto::peer::{Message, Packet, ReadIndex};

use super::world::Cluster;
use crate::run::Plan;

// Numbers of raft-rs (`MessageType`).
const HEARTBEAT: u32 = 8;
const HEARTBEAT_RESPONSE: u32 = 9;

impl Cluster {
    /// Changes a packet that member `from` sends to member `to`, or gives them a packet that no member sent.
    pub(super) fn lie(&mut self, from: usize, to: usize, packet: &mut Packet) {
        match self.plan {
            Plan::AnswerWithoutQuorum => self.forge_quorum(from, to, packet),
            Plan::RepeatAnswers => self.repeat_answer(from, to, packet),
            Plan::HideLineages => packet.messages.iter_mut().for_each(|it| it.lineage = None),
            Plan::SpareNoMember => packet.is_spare = None,
            Plan::RepeatProposals => {
                if let Some(last) = packet.forwarded.last().cloned() {
                    let number = last.number + 1;
                    packet.forwarded.push(metastore_proto::peer::Forwarded { number, ..last });
                }
            }
            _ => {}
        }
    }

    /// The leader has an answer to each heartbeat, also when the other member is out of reach.
    fn forge_quorum(&self, from: usize, to: usize, packet: &Packet) {
        let heartbeats = packet.messages.iter().filter(|it| it.kind == HEARTBEAT);
        let answer = |heartbeat: &Message| Message {
            kind: HEARTBEAT_RESPONSE,
            term: heartbeat.term,
            context: heartbeat.context.clone(),
            ..Message::default()
        };
        let packet = Packet { messages: heartbeats.map(answer).collect(), ..Packet::default() };
        self.nodes[from].give(Input::Packet { from: self.nodes[to].id, packet });
    }

    /// A member takes the answer to an earlier question for the answer to its next one.
    fn repeat_answer(&mut self, from: usize, to: usize, packet: &Packet) {
        if let Some(answer) = packet.read_index {
            self.nodes[to].newest_answer = answer.index;
        }
        let (question, index) = (packet.question, self.nodes[from].newest_answer);
        if question > 0 && index > 0 {
            let read_index = Some(ReadIndex { question, index });
            let packet = Packet { read_index, ..Packet::default() };
            self.nodes[from].give(Input::Packet { from: self.nodes[to].id, packet });
        }
    }
}

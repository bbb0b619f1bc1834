//! The way back from the peer to the ports: the address of each response, and the completions that wait for the next flush.

use super::metrics::slot_key;
use super::port::{Completion, Port};
use crate::message::Reply;
use crate::ops::{BriefReply, unexpected_reply};
use crate::peer::{Origin, Response};
use slotmap::{DefaultKey, Key, SlotMap};
use std::sync::Arc;

/// The destination of a response that is not for a native client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Recipient {
    /// A call in the port with this index.
    Call(u8),
    /// The same, for a brief reply.
    Brief(u8),
    /// The read with this index in a group.
    Part(u8),
}

/// Client IDs from this one on are recipients. No connection gets one, since its low half is an index into a small table.
const FIRST_CLIENT_ID: u64 = u64::MAX << 16;

impl Recipient {
    #[inline]
    pub(super) fn origin(self, request: u64) -> Origin {
        let code = match self {
            Recipient::Call(port) => [0, port],
            Recipient::Brief(port) => [1, port],
            Recipient::Part(index) => [2, index],
        };
        Origin { client: FIRST_CLIENT_ID + u64::from(u16::from_be_bytes(code)), request }
    }

    #[inline]
    pub(super) fn of(origin: Origin) -> Option<Recipient> {
        match (origin.client.checked_sub(FIRST_CLIENT_ID)? as u16).to_be_bytes() {
            [0, port] => Some(Recipient::Call(port)),
            [1, port] => Some(Recipient::Brief(port)),
            [2, index] => Some(Recipient::Part(index)),
            _ => (origin.client == Origin::OBJECTS_CLIENT).then_some(Recipient::Call(0)),
        }
    }
}

/// The ports, of which the first is that of the core's thread, and what has yet to be handed to them.
pub(super) struct Completions {
    ports: Vec<Outlet>,
    groups: SlotMap<DefaultKey, Group>,
}

struct Outlet {
    port: Arc<Port>,
    /// By call id.
    unsent: Vec<(u64, Completion)>,
}

/// Reads that end together.
struct Group {
    port: u8,
    id: u64,
    replies: Vec<BriefReply>,
    missing: usize,
}

impl Completions {
    pub(super) fn new(ports: impl IntoIterator<Item = Arc<Port>>) -> Completions {
        Completions { ports: ports.into_iter().map(|port| Outlet { port, unsent: Vec::new() }).collect(), groups: SlotMap::new() }
    }

    pub(super) fn own_port(&self) -> &Arc<Port> {
        &self.ports[0].port
    }

    pub(super) fn ports(&self) -> impl Iterator<Item = &Arc<Port>> {
        self.ports.iter().map(|outlet| &outlet.port)
    }

    /// Makes a port's call wait for this many reads. Returns the request number for their [`Recipient::Part`]s.
    pub(super) fn open_group(&mut self, port: u8, id: u64, reads: usize) -> u64 {
        let replies = std::iter::repeat_with(|| BriefReply::Missing).take(reads).collect();
        self.groups.insert(Group { port, id, replies, missing: reads }).data().as_ffi()
    }

    /// Moves out of `response`, which must not be used afterwards.
    #[inline]
    pub(super) fn push(&mut self, to: Recipient, request: u64, response: &mut Response) {
        let (port, id, completion) = match to {
            Recipient::Call(port) => (port, request, Completion::Response(Box::new(std::mem::replace(response, Response::Locked)))),
            Recipient::Brief(port) => (port, request, Completion::Brief(brief(response))),
            Recipient::Part(index) => {
                let Some(group) = self.groups.get_mut(slot_key(request)) else { return };
                group.replies[usize::from(index)] = brief(response);
                group.missing -= 1;
                if group.missing > 0 {
                    return;
                }
                let Some(Group { port, id, replies, .. }) = self.groups.remove(slot_key(request)) else { return };
                (port, id, Completion::Values(replies))
            }
        };
        self.ports[usize::from(port)].unsent.push((id, completion));
    }

    /// Hands each port its completions.
    pub(super) fn flush(&mut self) {
        for Outlet { port, unsent } in self.ports.iter_mut().filter(|outlet| !outlet.unsent.is_empty()) {
            port.complete(unsent);
        }
    }

    /// Ends the calls of all ports.
    pub(super) fn fail_all(&mut self) {
        self.flush();
        self.groups.clear();
        self.ports().for_each(|port| port.fail_all());
    }
}

#[inline]
fn brief(response: &mut Response) -> BriefReply {
    match response {
        Response::Request(reply) => BriefReply::take(reply),
        _ => BriefReply::Other(Box::new(Reply::Failed(unexpected_reply()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Missing;
    use crate::ops::ValueReads;
    use crate::server::port::{LaneId, Work};
    use std::task::{Context, Poll, Waker};

    #[test]
    fn only_recipients_and_the_object_layer_have_their_client_ids() {
        for recipient in [0, 255].into_iter().flat_map(|n| [Recipient::Call(n), Recipient::Brief(n), Recipient::Part(n)]) {
            assert_eq!(Recipient::of(recipient.origin(7)), Some(recipient));
        }
        let of_client = |client| Recipient::of(Origin { client, request: 0 });
        assert_eq!([Origin::OBJECTS_CLIENT, u64::MAX, u64::MAX << 32 | 9].map(of_client), [Some(Recipient::Call(0)), None, None]);
    }

    #[test]
    fn a_group_ends_with_its_last_read_and_keeps_their_order() {
        let (port, context) = (Arc::new(Port::default()), &Context::from_waker(Waker::noop()));
        let mut completions = Completions::new([Arc::default(), port.clone()]);
        let mut ticket = port.submit(LaneId::DEFAULT, "resp", Work::Reads(ValueReads(vec!["a".into(), "b".into()])));
        let group = completions.open_group(1, port.take_batch().calls[0].id, 2);
        let mut respond = |index, reply| {
            completions.push(Recipient::Part(index), group, &mut Response::Request(reply));
            completions.flush();
            port.take_batch();
            ticket.poll(context)
        };
        assert!(respond(1, Reply::Missing(Missing { context: Default::default(), answered: 2 })).is_pending());
        let Poll::Ready(Completion::Values(replies)) = respond(0, Reply::Formed) else { panic!("the group has not ended") };
        assert_eq!(replies, [BriefReply::Other(Box::new(Reply::Formed)), BriefReply::Missing]);
    }
}

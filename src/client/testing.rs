//! Scripted mock peers on loopback sockets.

use crate::message::*;
use crate::ring::{ClusterId, Founder, MemberId};
use crate::vclock::{Actor, Start};
use crate::wire::{
    FrameCodec, Hello, Identity, Refused, Role, Versions, decode_hello, decode_request, encode_hello, encode_refused, encode_reply,
};
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::Decoder;

/// A mock peer's scripted reaction to a request.
pub(super) enum Act {
    Reply(Reply),
    /// Closes the connection without responding.
    Hang,
    /// Drops the request.
    Ignore,
    /// Closes the connection without responding and stops listening.
    Die,
}

/// A mock peer. Consumes one scripted action per request other than `Ring`, and responds normally once the script is empty.
#[derive(Clone)]
pub(super) struct Played {
    pub(super) founder: Founder,
    start: Start,
    acts: Arc<Mutex<VecDeque<Act>>>,
    heard: Arc<Mutex<Vec<Request>>>,
    pub(super) table: Arc<Mutex<Option<RingTable>>>,
    pub(super) refuses: bool,
}

impl Played {
    pub(super) fn hears(&self) -> Vec<Request> {
        std::mem::take(&mut self.heard.lock().unwrap())
    }

    pub(super) fn plays(&self, acts: impl IntoIterator<Item = Act>) {
        *self.acts.lock().unwrap() = acts.into_iter().collect();
    }

    pub(super) fn attempt(&self) -> Attempt {
        Attempt { member: self.founder.member, start: self.start }
    }

    pub(super) async fn serve(self, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            if self.talk(stream).await.is_none() {
                return;
            }
        }
    }

    /// Serves one connection; these tests need only one at a time. Returns `None` if the peer dies.
    async fn talk(&self, mut stream: TcpStream) -> Option<()> {
        let (mut codec, mut inbox, mut greeted) = (FrameCodec::new(), BytesMut::new(), false);
        codec.accept_hello();
        loop {
            while let Some(frame) = codec.decode(&mut inbox).unwrap() {
                let mut out = BytesMut::new();
                if !greeted {
                    decode_hello(&frame).unwrap();
                    greeted = true;
                    self.greet(&mut out);
                } else {
                    let request = decode_request(&frame).unwrap();
                    match self.act(request) {
                        Act::Reply(reply) => encode_reply(frame.id(), &reply, &mut out).unwrap(),
                        Act::Hang => return Some(()),
                        Act::Ignore => {}
                        Act::Die => return None,
                    }
                }
                stream.write_all(&out).await.unwrap();
                if self.refuses {
                    return Some(());
                }
            }
            if stream.read_buf(&mut inbox).await.unwrap_or(0) == 0 {
                return Some(());
            }
        }
    }

    pub(super) fn greet(&self, out: &mut BytesMut) {
        if self.refuses {
            return encode_refused(&Refused::secret_missing(true), out).unwrap();
        }
        let Founder { member, name, address, .. } = self.founder.clone();
        let identity = Identity {
            cluster: Some(ClusterId(1)),
            member,
            actor: Actor(1),
            start: self.start,
            previous: Start(0),
            earlier: Vec::new(),
            address,
            name,
        };
        let hello = Hello { versions: Versions::OURS, has_secret: false, nonce: [0; 16], role: Role::Peer(identity) };
        encode_hello(&hello, out).unwrap();
    }

    fn act(&self, request: Request) -> Act {
        if request == Request::Ring {
            let table = self.table.lock().unwrap().clone();
            return Act::Reply(table.map_or_else(|| failed(FailureKind::NotFormed, 0), Reply::Ring));
        }
        self.heard.lock().unwrap().push(request.clone());
        let planned = self.acts.lock().unwrap().pop_front();
        planned.unwrap_or_else(|| Act::Reply(self.answer(&request)))
    }

    fn answer(&self, request: &Request) -> Reply {
        match request {
            Request::Get(_) => Reply::Missing(Missing { context: Bytes::new(), answered: 2 }),
            _ => Reply::Written(Receipt {
                coordinator: self.attempt(),
                acks: Default::default(),
                dots: Default::default(),
                covered: Default::default(),
                context: Bytes::new(),
                stood_in: vec![],
            }),
        }
    }
}

pub(super) fn failed(kind: FailureKind, retry_after_ms: u32) -> Reply {
    Reply::Failed(Failure { kind, message: "as it was planned".into(), retry_after_ms })
}

/// Three mock peers with N = 2 and four partitions. Peers p and p + 1 (modulo 3) own partition p.
pub(super) async fn three_peers() -> Vec<Played> {
    let mut peers = Vec::new();
    for number in 1..=3_u64 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let founder = Founder { member: MemberId(number.into()), name: format!("p{number}"), address, zone: "z".into(), weight: 1 };
        let peer =
            Played { founder, start: Start(9), acts: Arc::default(), heard: Arc::default(), table: Arc::default(), refuses: false };
        tokio::spawn(peer.clone().serve(listener));
        peers.push(peer);
    }
    let members = peers.iter().map(|peer| peer.founder.clone()).collect();
    let owners = (0..4_u16).map(|partition| vec![partition % 3, (partition + 1) % 3]).collect();
    let table = RingTable { cluster: ClusterId(1), replicas: 2, members, owners };
    peers.iter().for_each(|peer| *peer.table.lock().unwrap() = Some(table.clone()));
    peers
}

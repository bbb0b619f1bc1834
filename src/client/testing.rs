//! Scripted mock peers on loopback sockets.

use crate::message::*;
use crate::ring::{ClusterId, MemberId, MemberInfo};
use crate::vclock::{Actor, Generation};
use crate::wire::{
    ExtensionKind, Hello, Identity, RefusalCode, Refused, Role, Versions, decode_hello, decode_request, decode_transaction,
    encode_hello, encode_refused, encode_reply, encode_transaction_reply, take_frame,
};
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A mock peer's scripted reaction to a request.
pub(super) enum Action {
    Reply(Reply),
    /// Closes the connection without responding.
    Disconnect,
    /// Refuses the connection as a stopping peer does, without running the request.
    Dismiss,
    /// Drops the request.
    Ignore,
    /// Closes the connection without responding and stops listening.
    Crash,
}

/// A mock peer. Consumes one scripted action per request other than `Ring`, and then responds normally.
#[derive(Clone)]
pub(super) struct MockPeer {
    pub(super) founder: MemberInfo,
    start: Generation,
    transactions: Arc<Mutex<usize>>,
    actions: Arc<Mutex<VecDeque<Action>>>,
    received: Arc<Mutex<Vec<Request>>>,
    pub(super) table: Arc<Mutex<Option<RingTable>>>,
    pub(super) refuses: bool,
}

impl MockPeer {
    pub(super) fn take_received(&self) -> Vec<Request> {
        std::mem::take(&mut self.received.lock().unwrap())
    }

    /// The number of transactions received.
    pub(super) fn transactions(&self) -> usize {
        *self.transactions.lock().unwrap()
    }

    pub(super) fn script(&self, actions: impl IntoIterator<Item = Action>) {
        *self.actions.lock().unwrap() = actions.into_iter().collect();
    }

    pub(super) fn attempt(&self) -> Attempt {
        Attempt { member: self.founder.member, generation: self.start }
    }

    pub(super) async fn serve(self, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            if self.serve_connection(stream).await.is_none() {
                return;
            }
        }
    }

    /// Serves one connection; these tests need only one at a time. Returns `None` if the peer dies.
    async fn serve_connection(&self, mut stream: TcpStream) -> Option<()> {
        let mut read_buffer = BytesMut::new();
        let mut handshake_done = false;
        loop {
            while let Some(frame) = take_frame(&mut read_buffer, crate::limits::FRAME_BYTES_MAX).unwrap() {
                let mut out = BytesMut::new();
                if !handshake_done {
                    decode_hello(&frame).unwrap();
                    handshake_done = true;
                    self.write_hello(&mut out);
                } else if frame.kind() == ExtensionKind::Slow as u8 {
                    // The client asks to be told if this peer steps back, which it never does.
                    continue;
                } else if let Ok(transaction) = decode_transaction(&frame) {
                    let Some(reply) = self.transact(&transaction) else { return Some(()) };
                    encode_transaction_reply(frame.id(), &reply, &mut out).unwrap();
                } else {
                    let request = decode_request(&frame).unwrap();
                    match self.next_action(request) {
                        Action::Reply(reply) => encode_reply(frame.id(), &reply, &mut out).unwrap(),
                        Action::Disconnect => return Some(()),
                        Action::Dismiss => {
                            encode_refused(&Refused { code: RefusalCode::Stopping, message: String::new() }, &mut out).unwrap()
                        }
                        Action::Ignore => {}
                        Action::Crash => return None,
                    }
                }
                stream.write_all(&out).await.unwrap();
                if self.refuses {
                    return Some(());
                }
            }
            if stream.read_buf(&mut read_buffer).await.unwrap_or(0) == 0 {
                return Some(());
            }
        }
    }

    pub(super) fn write_hello(&self, out: &mut BytesMut) {
        if self.refuses {
            return encode_refused(&Refused::secret_missing(true), out).unwrap();
        }
        let MemberInfo { member, name, address, .. } = self.founder.clone();
        let identity = Identity {
            cluster: Some(ClusterId(1)),
            member,
            actor: Actor(1),
            generation: self.start,
            previous: Generation(0),
            earlier: Vec::new(),
            address,
            name,
        };
        let hello = Hello { versions: Versions::OURS, has_secret: false, nonce: [0; 16], role: Role::Peer(identity) };
        encode_hello(&hello, out).unwrap();
    }

    fn next_action(&self, request: Request) -> Action {
        if request == Request::Ring {
            let table = self.table.lock().unwrap().clone();
            return Action::Reply(table.map_or_else(|| failed(FailureKind::NotFormed, 0), Reply::Ring));
        }
        self.received.lock().unwrap().push(request.clone());
        let scripted = self.actions.lock().unwrap().pop_front();
        scripted.unwrap_or_else(|| Action::Reply(self.default_reply(&request)))
    }

    /// Any scripted action other than a failure gives `None`, which closes the connection.
    fn transact(&self, transaction: &Transaction) -> Option<TransactionResult> {
        *self.transactions.lock().unwrap() += 1;
        let results = vec![KeyResult::default(); transaction.operations.len()];
        match self.actions.lock().unwrap().pop_front() {
            None => Some(Ok(TransactionOutcome { results, failed_condition: None, fencing_token: 1, is_abridged: false })),
            Some(Action::Reply(Reply::Failed(failure))) => Some(Err(failure)),
            Some(_) => None,
        }
    }

    fn default_reply(&self, request: &Request) -> Reply {
        match request {
            Request::Read(_) => Reply::Missing(Missing { context: Bytes::new(), answered: 2 }),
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
    Reply::Failed(Failure { kind, message: "scripted failure".into(), retry_after_ms, reason: None })
}

/// Three mock peers with N = 2 and four partitions. Peers p and p + 1 (modulo 3) own partition p.
pub(super) async fn three_peers() -> Vec<MockPeer> {
    let mut peers = Vec::new();
    for number in 1..=3_u64 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let founder =
            MemberInfo { member: MemberId(number.into()), name: format!("p{number}"), address, zone: "z".into(), weight: 1 };
        let peer = MockPeer {
            founder,
            start: Generation(9),
            transactions: Arc::default(),
            actions: Arc::default(),
            received: Arc::default(),
            table: Arc::default(),
            refuses: false,
        };
        tokio::spawn(peer.clone().serve(listener));
        peers.push(peer);
    }
    let members = peers.iter().map(|peer| peer.founder.clone()).collect();
    let owners = (0..4_u16).map(|partition| vec![partition % 3, (partition + 1) % 3]).collect();
    let table = RingTable { cluster: ClusterId(1), replicas: 2, members, owners };
    peers.iter().for_each(|peer| *peer.table.lock().unwrap() = Some(table.clone()));
    peers
}

//! Tests of routing, failover and retries against mock peers.

use super::testing::{Action, MockPeer, failed, three_peers};
use super::*;
use crate::limits;
use crate::message::Failure;
use crate::message::*;
use crate::ring::{MemberId, partition_of};
use bytes::{Bytes, BytesMut};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

/// A key whose owners are the first and the second peer, in this order.
pub(super) fn key() -> Bytes {
    let mut keys = (0..).map(|number| Bytes::from(format!("key-{number}")));
    keys.find(|key| partition_of(key, 4).0 == 0).unwrap()
}

fn put(deadline_ms: u32) -> Put {
    Put {
        key: key(),
        body: Body::Bytes(Bytes::from_static(b"v")),
        context: Bytes::new(),
        w: Quorum::Default,
        deadline_ms,
        retry: None,
        strict: false,
        ttl_ms: 0,
        wants_context: true,
    }
}

pub(super) fn get() -> Get {
    Get {
        key: key(),
        path: String::new(),
        r: Quorum::Default,
        session: Bytes::new(),
        last_writer_wins: false,
        deadline_ms: 0,
        wants_context: true,
    }
}

fn retry_of(request: &Request) -> Retry {
    let Request::Write(put) = request else { panic!("{request:?} is not a put") };
    put.retry.expect("the client numbers its writes")
}

/// A client seeded with the third peer, which does not own the test key, so it must discover the owners.
pub(super) async fn connect(peers: &[MockPeer]) -> Client {
    // Hedging depends on machine speed, so only the tests for it enable it.
    Client::connect(&[peers[2].founder.address.clone()], Options { hedges: false, ..Options::default() }).await.unwrap()
}

/// The long connect timeout keeps a slow machine from causing a failover.
async fn connect_with_hedging(peers: &[MockPeer]) -> Client {
    let options = Options { connect_timeout: Duration::from_secs(300), ..Options::default() };
    Client::connect(&[peers[2].founder.address.clone()], options).await.unwrap()
}

#[tokio::test]
async fn a_request_goes_straight_to_the_first_owner_and_writes_are_numbered() {
    let peers = three_peers().await;
    let client = connect(&peers).await;
    assert_eq!(client.put(put(0)).await.unwrap().coordinator, peers[0].attempt());
    client.put(put(0)).await.unwrap();
    assert!(matches!(client.get(get()).await, Ok(Read::Missing(_))));
    let received = peers[0].take_received();
    let [first, second] = [retry_of(&received[0]), retry_of(&received[1])];
    assert_eq!((first.session, first.number + 1, first.first), (second.session, second.number, None));
    let Request::Read(get) = &received[2] else { panic!("{received:?}") };
    assert_eq!(u64::from(get.deadline_ms), limits::REQUEST_DEADLINE_MS, "the peer's deadline matches the client's");
    assert!(peers[1].take_received().is_empty() && peers[2].take_received().is_empty());
}

#[tokio::test]
async fn a_read_fails_over_when_its_connection_breaks() {
    let peers = three_peers().await;
    let client = connect(&peers).await;
    peers[0].script([Action::Disconnect]);
    assert!(matches!(client.get(get()).await, Ok(Read::Missing(_))));
    assert_eq!((peers[0].take_received().len(), peers[1].take_received().len(), peers[2].take_received().len()), (1, 1, 0));
}

#[tokio::test]
async fn slow_reads_are_hedged_but_writes_are_not() {
    let peers = three_peers().await;
    let client = connect_with_hedging(&peers).await;
    peers[0].script([Action::Ignore]);
    assert!(matches!(client.get(get()).await, Ok(Read::Missing(_))));
    assert_eq!((peers[0].take_received().len(), peers[1].take_received().len(), peers[2].take_received().len()), (1, 1, 0));

    let peers = three_peers().await;
    let client = connect_with_hedging(&peers).await;
    peers[0].script([Action::Ignore]);
    assert_eq!(client.put(put(300)).await.unwrap_err().kind, FailureKind::Unknown);
    assert!(peers[1].take_received().is_empty(), "a second coordinator would duplicate the write");
}

#[tokio::test]
async fn a_stalled_peer_is_avoided_until_a_background_probe_succeeds() {
    let peers = three_peers().await;
    let client = connect_with_hedging(&peers).await;
    peers[0].script([Action::Ignore, Action::Ignore]);
    assert!(matches!(client.get(get()).await, Ok(Read::Missing(_))));
    tokio::time::sleep(Duration::from_millis(limits::SLOW_MS_MAX)).await;
    for _ in 0..5 {
        assert_eq!(client.put(put(0)).await.unwrap().coordinator, peers[1].attempt(), "writes skip the stalled peer");
    }
    // A later background probe gets a response.
    while client.put(put(0)).await.unwrap().coordinator != peers[0].attempt() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let received = peers[0].take_received();
    let [Request::Read(_), tried @ .., Request::Write(_)] = &received[..] else { panic!("{received:?}") };
    assert!(tried.len() >= 2 && tried.iter().all(|request| *request == Request::Describe), "{received:?}");
}

#[tokio::test]
async fn a_read_fails_only_if_both_owners_fail() {
    let peers = three_peers().await;
    let client = connect_with_hedging(&peers).await;
    let refused = || [Action::Reply(failed(FailureKind::Storage, 0))];
    peers[0].script(refused());
    assert!(matches!(client.get(get()).await, Ok(Read::Missing(_))), "a storage error fails over");
    peers[0].script(refused());
    peers[1].script(refused());
    assert_eq!(client.get(get()).await.unwrap_err().kind, FailureKind::Storage);
}

#[tokio::test]
async fn an_interrupted_write_is_retried_at_its_original_coordinator() {
    let peers = three_peers().await;
    let client = connect(&peers).await;
    peers[0].script([Action::Disconnect, Action::Disconnect]);
    assert_eq!(client.put(put(0)).await.unwrap().coordinator, peers[0].attempt());
    let attempts: Vec<Retry> = peers[0].take_received().iter().map(retry_of).collect();
    assert_eq!(
        attempts.iter().map(|retry| retry.first).collect::<Vec<_>>(),
        [None, Some(peers[0].attempt()), Some(peers[0].attempt())]
    );
    assert!(
        attempts.iter().all(|retry| (retry.session, retry.number) == (attempts[0].session, attempts[0].number)),
        "one retry ID"
    );
    assert!(peers[1].take_received().is_empty(), "another coordinator cannot deduplicate the retry");
}

#[tokio::test]
async fn a_write_whose_coordinator_is_gone_is_unknown_and_not_issued_elsewhere() {
    let peers = three_peers().await;
    let client = connect(&peers).await;
    peers[0].script([Action::Crash]);
    assert_eq!(client.put(put(300)).await.unwrap_err().kind, FailureKind::Unknown);
    assert!(peers[1].take_received().is_empty() && peers[2].take_received().is_empty());
    // The reissued write is a new one and goes to a live owner.
    assert_eq!(client.put(put(0)).await.unwrap().coordinator, peers[1].attempt());
}

#[tokio::test]
async fn a_write_that_is_unanswered_at_a_dismissal_moves_to_the_next_owner() {
    let peers = three_peers().await;
    let client = connect(&peers).await;
    peers[0].script([Action::Dismiss]);

    assert_eq!(client.put(put(0)).await.unwrap().coordinator, peers[1].attempt());
    assert_eq!(peers[0].take_received(), peers[1].take_received(), "it is resent unchanged");
}

#[tokio::test]
async fn unavailable_is_retried_around_a_restart() {
    let mut starting = Failure::new(FailureKind::Unavailable, "no quorum");
    starting.mark_starting();

    for failure in [Failure::stopping(), starting] {
        let peers = three_peers().await;
        let client = connect(&peers).await;
        peers[0].script([Action::Reply(Reply::Failed(failure))]);
        peers[1].script([Action::Reply(failed(FailureKind::Unavailable, 0))]);

        assert_eq!(client.put(put(0)).await.unwrap().coordinator, peers[0].attempt());
    }
}

#[tokio::test]
async fn a_rejected_retry_leaves_the_first_attempt_unknown() {
    let peers = three_peers().await;
    let client = connect(&peers).await;
    for kind in [FailureKind::Unavailable, FailureKind::Storage, FailureKind::TooManySiblings] {
        peers[0].script([Action::Disconnect, Action::Reply(failed(kind, 0)), Action::Reply(failed(kind, 0))]);
        client.put(put(5_000)).await.expect("the third retry succeeds");
        assert_eq!(peers[0].take_received().len(), 4);
        peers[0].script(std::iter::once(Action::Disconnect).chain((0..1_000).map(|_| Action::Reply(failed(kind, 0)))));
        assert_eq!(client.put(put(300)).await.map_err(|failure| failure.kind).unwrap_err(), FailureKind::Unknown);
        peers[0].take_received();
        peers[0].script([]);
    }
    assert!(peers[1].take_received().is_empty() && peers[2].take_received().is_empty(), "failover could duplicate the write");
}

#[tokio::test]
async fn an_overloaded_peer_is_asked_again_within_the_deadline() {
    let peers = three_peers().await;
    let client = connect(&peers).await;
    peers[0].script([Action::Reply(failed(FailureKind::Overloaded, 1)), Action::Reply(failed(FailureKind::Overloaded, 1))]);
    assert_eq!(client.put(put(0)).await.unwrap().coordinator, peers[0].attempt());
    let attempts = peers[0].take_received();
    assert_eq!(attempts.len(), 3);
    assert!(attempts.iter().all(|request| retry_of(request).first.is_none()), "resending a rejected write is not a retry");
    peers[0].script([Action::Reply(failed(FailureKind::Overloaded, 60_000))]);
    assert_eq!(client.put(put(200)).await.unwrap_err().kind, FailureKind::Overloaded, "the backoff exceeds the deadline");
}

#[tokio::test]
async fn unavailable_fails_over_once_before_it_is_returned() {
    let peers = three_peers().await;
    let client = connect(&peers).await;
    peers[0].script([Action::Reply(failed(FailureKind::Unavailable, 0))]);
    assert_eq!(client.put(put(0)).await.unwrap().coordinator, peers[1].attempt());
    let unavailable = || [Action::Reply(failed(FailureKind::Unavailable, 0))];
    peers[0].script(unavailable());
    peers[1].script(unavailable());
    assert_eq!(client.put(put(0)).await.unwrap_err().message, "scripted failure");
    assert!(peers[2].take_received().is_empty(), "at most one failover");
}

#[tokio::test]
async fn another_member_at_an_owners_address_is_not_asked() {
    let peers = three_peers().await;
    let mut table = peers[2].table.lock().unwrap().clone().unwrap();
    table.members[0].member = MemberId(77);
    *peers[2].table.lock().unwrap() = Some(table);
    let client = connect(&peers).await;
    assert_eq!(client.put(put(0)).await.unwrap().coordinator, peers[1].attempt());
    assert!(peers[0].take_received().is_empty());
}

#[tokio::test]
async fn many_requests_share_one_connection_and_each_gets_its_own_answer() {
    let peers = three_peers().await;
    let client = connect(&peers).await;
    // Every other request fails, so a misrouted response would be detected.
    peers[0].script((0..200).map(|number| match number % 2 {
        0 => Action::Reply(failed(FailureKind::TooLarge, number)),
        _ => Action::Reply(Reply::Missing(Missing { context: Bytes::new(), answered: number as u8 })),
    }));
    let tasks: Vec<_> = (0..200_u32)
        .map(|_| {
            tokio::spawn({
                let client = client.clone();
                async move { client.get(get()).await }
            })
        })
        .collect();
    for (number, task) in (0_u32..).zip(tasks) {
        match task.await.unwrap() {
            Err(failure) => assert_eq!((failure.kind, failure.retry_after_ms), (FailureKind::TooLarge, number)),
            Ok(Read::Missing(missing)) => assert_eq!(u32::from(missing.answered), number),
            Ok(other) => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn connect_errors_report_their_cause() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut peer = three_peers().await.remove(0);
    peer.refuses = true;
    tokio::spawn(peer.serve(listener));
    let refused = Client::connect(&[address], Options::default()).await.err().unwrap();
    assert!(matches!(&refused, ClientError::Refused { message, .. } if message.contains("--secret-file")), "{refused}");

    let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
    let unreachable = Client::connect(std::slice::from_ref(&free), Options::default()).await.err().unwrap();
    assert!(matches!(&unreachable, ClientError::Unreachable { tried } if tried.contains(&free)), "{unreachable}");
    assert_eq!(Client::connect(&[], Options::default()).await.err(), Some(ClientError::NoAddress));
}

#[tokio::test]
async fn connecting_to_a_silent_peer_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let options = Options { connect_timeout: Duration::from_millis(20), ..Options::default() };
    let silent = Client::connect(&[address], options).await.err().unwrap();
    assert!(matches!(&silent, ClientError::Unreachable { tried } if tried.contains("no response within 20 ms")), "{silent}");
}

#[tokio::test]
async fn a_connection_numbers_requests_and_returns_responses_in_arrival_order() {
    let peers = three_peers().await;
    let mut connection = Connection::open(&peers[1].founder.address, &Options::default()).await.unwrap();
    assert_eq!(connection.attempt(), peers[1].attempt());
    for number in 0..3 {
        assert_eq!(connection.send(&Request::from(get())).unwrap(), number);
    }
    for number in 0..3 {
        assert_eq!(connection.recv().await.unwrap().0, number);
    }
    let large = Put { body: Body::Bytes(Bytes::from(vec![0; limits::FRAME_BYTES_MAX])), ..put(0) };
    assert!(connection.send(&Request::from(large)).is_err(), "exceeds the frame limit");
    peers[1].script([Action::Disconnect]);
    assert_eq!(connection.send(&Request::from(get())).unwrap(), 3, "an oversized request consumes no ID");
    assert!(matches!(connection.recv().await, Err(ClientError::Lost { .. })));
}

/// A channel to a peer that sends its hello and then neither reads nor writes, and the peer's end of it.
async fn stalled_channel() -> (super::channel::Channel, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, connector) = (listener.local_addr().unwrap().to_string(), Connector::default());
    let mut hello = BytesMut::new();
    three_peers().await[0].write_hello(&mut hello);
    let (channel, stream) = tokio::join!(super::channel::Channel::open(&address, &connector), async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(&hello).await.unwrap();
        stream
    });
    (channel.unwrap(), stream)
}

const LONG: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(1);

/// Starts and cancels more calls than the socket's buffers and the channel's queue hold.
async fn saturate(channel: &super::channel::Channel) {
    let large = Request::from(Put { body: Body::Bytes(vec![0; 1 << 20].into()), ..put(0) });
    for _ in 0..100 {
        assert!(tokio::time::timeout(SHORT, channel.call(&large, LONG)).await.is_err());
    }
}

#[tokio::test]
async fn cancelled_calls_leave_nothing_behind_and_a_full_queue_respects_the_deadline() {
    let (channel, _peer) = stalled_channel().await;
    saturate(&channel).await;
    assert_eq!(channel.pending_calls(), 0);
    let result = tokio::time::timeout(LONG, channel.call(&Request::Status, SHORT)).await;
    assert!(matches!(result, Ok(Err(super::channel::CallError::NotSent))), "{result:?}");
    assert!(!channel.is_open());
}

#[tokio::test]
async fn dropping_a_channel_to_a_stalled_peer_closes_the_socket() {
    let (channel, _peer) = stalled_channel().await;
    saturate(&channel).await;
    let metrics = tokio::runtime::Handle::current().metrics();
    let without_channel = metrics.num_alive_tasks() - 2;
    drop(channel);
    let ended = async {
        while metrics.num_alive_tasks() > without_channel {
            tokio::time::sleep(SHORT).await;
        }
    };
    tokio::time::timeout(LONG, ended).await.expect("the two tasks that own the socket end");
}

#[tokio::test]
async fn the_client_follows_a_member_to_its_new_address() {
    for hedges in [false, true] {
        let peers = three_peers().await;
        let current = peers[2].table.lock().unwrap().clone();
        peers[2].table.lock().unwrap().as_mut().unwrap().members[0].address = "127.0.0.1:0".into();
        let client = if hedges { connect_with_hedging(&peers).await } else { connect(&peers).await };
        *peers[2].table.lock().unwrap() = current;
        let followed = async {
            while client.put(put(0)).await.unwrap().coordinator != peers[0].attempt() {
                tokio::time::sleep(SHORT).await;
            }
        };
        tokio::time::timeout(LONG, followed).await.expect("writes reach the first owner again");
    }
}

#[tokio::test]
async fn a_pipeline_larger_than_the_socket_buffers_completes() {
    let peers = three_peers().await;
    let megabyte = Bytes::from(vec![0; 1 << 20]);
    peers[0].script((0..64).map(|_| Action::Reply(Reply::Missing(Missing { context: megabyte.clone(), answered: 2 }))));
    let mut connection = Connection::open(&peers[0].founder.address, &Options::default()).await.unwrap();
    for _ in 0..64 {
        connection.send(&Request::from(Put { body: Body::Bytes(megabyte.clone()), ..put(0) })).unwrap();
    }
    for id in 0..64 {
        assert_eq!(tokio::time::timeout(LONG, connection.recv()).await.expect("no deadlock").unwrap().0, id);
    }
}

/// Makes every peer report a ring of the third alone. Returns a client that has the old ring.
async fn connect_and_shrink(peers: &[MockPeer]) -> Client {
    // A mock serves one connection at a time, so the seed gets a listener of its own.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let seeds = [listener.local_addr().unwrap().to_string()];
    tokio::spawn(peers[2].clone().serve(listener));
    let client = Client::connect(&seeds, Options { hedges: false, ..Options::default() }).await.unwrap();
    let table =
        RingTable { members: vec![peers[2].founder.clone()], owners: vec![vec![0]; 4], ..(*client.known_ring().unwrap()).clone() };
    peers.iter().for_each(|peer| *peer.table.lock().unwrap() = Some(table.clone()));
    client
}

#[tokio::test]
async fn a_write_succeeds_when_all_its_owners_leave_and_their_connections_close() {
    let peers = three_peers().await;
    let client = connect_and_shrink(&peers).await;
    peers[..2].iter().for_each(|peer| peer.script([Action::Reply(failed(FailureKind::Unavailable, 0))]));
    assert_eq!(client.put(put(0)).await.unwrap().coordinator, peers[2].attempt());
    assert_eq!(peers[0].take_received(), peers[2].take_received(), "a rejected write is resent unchanged");
    let options = Options { connect_timeout: LONG, ..Options::default() };
    Connection::open(&peers[0].founder.address, &options).await.expect("the mock's only connection is free");
}

#[tokio::test]
async fn a_forwarded_write_refreshes_the_ring() {
    let peers = three_peers().await;
    let client = connect_and_shrink(&peers).await;
    let receipt = Receipt { coordinator: peers[2].attempt(), ..client.put(put(0)).await.unwrap() };
    peers[0].script([Action::Reply(Reply::Written(receipt))]);
    client.put(put(0)).await.unwrap();
    let refreshed = async {
        while client.known_ring().unwrap().members.len() > 1 {
            tokio::time::sleep(SHORT).await;
        }
    };
    tokio::time::timeout(LONG, refreshed).await.expect("the new ring arrives without another request");
}

#[tokio::test]
async fn a_client_that_only_reads_follows_the_ring() {
    let peers = three_peers().await;
    let client = connect_and_shrink(&peers).await;
    let followed = async {
        while peers[2].take_received().is_empty() {
            client.get(get()).await.unwrap();
            tokio::time::sleep(20 * SHORT).await;
        }
    };
    tokio::time::timeout(LONG, followed).await.expect("reads reach the new owner");
}

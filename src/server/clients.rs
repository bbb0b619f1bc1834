//! Serves native client connections after the handshake.

use super::LocalClient;
use super::access::{Principal, serve_access_request};
use super::backlog::Backlog;
use super::browser::Browser;
use super::connection::Connection;
use super::driver::{Driver, NATIVE, SharedDriver, wait_for_reply};
use super::frontends::{yield_to_eviction, yield_to_links};
use super::handshake::{Established, write_refused};
use super::imports::check_import;
use super::reader::FrameReader;
use super::requester::{on_behalf_of, watch_connection};
use super::streams::{Transfer, serve_stream};
use crate::abandonment::{ConnectionWatch, Requester};
use crate::auth::{AccessRequest, Action};
use crate::limits;
use crate::message::browse::BrowseRequest;
use crate::message::folders::Direction;
use crate::message::{Failure, FailureKind, Reply, Request, TransactionRequest};
use crate::ops::redis::{Append, Import};
use crate::peer::{Call, Response};
use crate::transport::linger;
use crate::wire::extension::browse::{decode_browse_request, encode_browse_reply};
use crate::wire::{
    ExtensionError, ExtensionKind, Frame, RefusalCode, Refused, StreamReply, StreamRequest, WireError, decode_access_request,
    decode_admin_request, decode_changes_request, decode_request, decode_reverse_list, decode_slow, decode_stream_request,
    decode_transaction, encode_access_reply, encode_reply, encode_stream_reply,
};
use bytes::Bytes;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Serves one client until its connection ends.
pub(super) async fn serve_client(driver: SharedDriver, established: Established, principal: Principal) {
    let Established { mut reader, connection, .. } = established;

    let _delays_exit = driver.borrow().signals.open_clients.subscribe();
    let (dismiss, dismissed) = oneshot::channel();

    let client = driver.borrow_mut().add_client(connection.clone(), principal.clone(), dismiss);
    let Some(id) = client else {
        return refuse(connection, reader, Refused::too_many_connections(limits::CLIENT_CONNECTIONS_MAX)).await;
    };

    let watch = watch_connection(driver.borrow().peer.interruptions(), &connection.socket());
    let client = Client { id, principal: &principal, watch: &watch };
    let mut expelled = pin!(principal.clone().expelled());
    let ending = tokio::select! {
        biased;
        Ok(()) = dismissed => Ending::Refused(Refused { code: RefusalCode::Stopping, message: Failure::stopping().message }),
        ending = serve_requests(&driver, &mut reader, &connection, client) => ending,
        () = &mut expelled => Ending::Closed,
    };
    match ending {
        Ending::Closed => {
            driver.borrow_mut().remove_client(id);
            connection.close();
        }
        Ending::Refused(refused) => {
            driver.borrow_mut().remove_client(id);
            refuse(connection, reader, refused).await;
        }
        Ending::Stream(local, request, transfer) => {
            watch.on_first_request();
            let stream = Box::pin(serve_stream(&local, reader.into_stream_input(), &connection, request, transfer));
            let input = tokio::select! {
                biased;
                input = on_behalf_of(watch, stream) => input,
                () = expelled => None,
            };
            driver.borrow_mut().remove_client(id);
            // Dropping it shuts down the write half. The client may still be uploading.
            drop(connection);
            if let Some(mut input) = input {
                linger(&mut input).await;
            }
        }
    }
}

async fn refuse(connection: Rc<Connection>, reader: FrameReader, refused: Refused) {
    tracing::debug!(address = %connection.address, reason = %refused.message, "closed a client connection");
    connection.queue(|out| write_refused(&refused, out));
    connection.flush();

    // Responses may precede the refusal. If the client does not read them, the connection times out, which empties the queue.
    while connection.queued_bytes() > 0 {
        connection.paused().await;
    }

    // Dropping it shuts down the write half.
    drop(connection);
    reader.linger().await;
}

/// A registered client.
#[derive(Clone, Copy)]
struct Client<'a> {
    id: u64,
    principal: &'a Principal,
    watch: &'a Arc<ConnectionWatch>,
}

/// How a connection ends.
enum Ending {
    /// Nothing more can be delivered.
    Closed,
    /// The stream with this request ID takes it over.
    Stream(Box<LocalClient>, u64, Transfer),
    /// The server must send this and close it.
    Refused(Refused),
}

/// Serves requests until the connection ends.
async fn serve_requests(driver: &SharedDriver, reader: &mut FrameReader, connection: &Connection, client: Client<'_>) -> Ending {
    let mut has_waited = false;
    let mut backlog = Backlog::default();
    let mut import = Import::default();
    let mut browser = Browser::default();
    let pauses = driver.borrow().pause_detector();
    while !connection.is_closed() {
        // This task may be the first to run after a pause.
        pauses.observe();
        if backlog.is_due(client.watch) && reader.has_input() && Box::pin(reader.read_backlog(&mut backlog)).await.is_err() {
            break;
        }

        match submit_frames(driver, reader, client, std::mem::take(&mut has_waited)) {
            NextAction::Read => {
                yield_to_eviction(driver).await;
                if !reader.read(connection).await || (reader.has_waited() && has_left(client.watch)) {
                    break;
                }
            }
            NextAction::WaitForRoom { id, call, reply } => {
                if call.is_write() {
                    yield_to_links(driver).await;
                }
                let ledger = driver.borrow().ledger.clone();
                let taken = match reply {
                    Some(bytes) => wait_for_reply(&ledger, bytes).await.map(Some),
                    None => Ok(None),
                };
                if has_left(client.watch) {
                    break;
                }

                let mut driver = driver.borrow_mut();
                match taken {
                    Ok(charge) => {
                        charge.into_iter().for_each(|charge| driver.keep_charge(client.id, id, charge));
                        driver.on_client_call(client.id, client.watch, id, *call);
                    }
                    Err(error) => driver.answer(client.id, id, call.fail(error.into())),
                }
            }
            NextAction::Yield => tokio::task::yield_now().await,
            NextAction::Wait => connection.paused().await,
            NextAction::Backoff => {
                let _ = timeout(Duration::from_millis(limits::RETRY_AFTER_MS.into()), connection.closed()).await;
                has_waited = true;
            }
            NextAction::Stream(local, id, transfer) => return Ending::Stream(local, id, transfer),
            NextAction::Access(id, request) => {
                driver.borrow_mut().begin_request(client.id);
                let reply = Box::pin(serve_access_request(driver, client.principal, &connection.address, *request)).await;
                driver.borrow_mut().end_request(client.id, |out| encode_access_reply(id, &reply, out));
            }
            NextAction::Browse(id, request) => {
                let peer = driver.borrow().frontends.client(NATIVE).acting_as(client.principal.clone());
                driver.borrow_mut().begin_request(client.id);
                let ledger = driver.borrow().ledger.clone();
                let result = Box::pin(async {
                    let _charge = wait_for_reply(&ledger, limits::SMALL_BUFFER_BYTES_MAX).await?;
                    browser.answer(&peer, *request).await
                })
                .await;

                driver.borrow_mut().end_request(client.id, |out| match result {
                    Ok(reply) => encode_browse_reply(id, &reply, out),
                    Err(failure) => encode_reply(id, &Reply::Failed(failure), out),
                });
            }
            NextAction::CheckImport { id, frame_bytes, append } => {
                yield_to_links(driver).await;
                let peer = driver.borrow().frontends.client(NATIVE);
                let others = driver.borrow().linked_serial_members().map(|member| member.address.clone()).collect();
                driver.borrow_mut().begin_request(client.id);
                let checked = Box::pin(check_import(&peer, others, &mut import, &append)).await;

                let mut driver = driver.borrow_mut();
                match checked {
                    Ok(admitted) => {
                        let call = Call::Transaction(append.into_transaction(admitted));
                        driver.count_call(client.id, &call, frame_bytes);
                        driver.charge_request(client.id, id, &call, frame_bytes);
                        driver.on_client_call(client.id, client.watch, id, call);
                    }
                    Err(failure) => driver.answer(client.id, id, Response::Transaction(Err(failure))),
                }
                driver.end_request(client.id, |_| Ok(()));
            }
            NextAction::Close(error) => return Ending::Refused(Refused { code: RefusalCode::NoHello, message: error.to_string() }),
        }
    }
    Ending::Closed
}

/// True if the client has given up while its request waited for memory.
fn has_left(watch: &ConnectionWatch) -> bool {
    watch.on_lack_of_memory();
    watch.has_given_up()
}

/// A reader task's next action after submitting a batch.
enum NextAction {
    /// Read more from the socket.
    Read,
    /// Yield to other tasks: this connection has used its share of the batch.
    Yield,
    /// Wait for the client's in-flight requests or unread responses to drain.
    Wait,
    /// Pause because the peer is overloaded. Rejecting immediately would only add load through retries.
    Backoff,
    /// Submit the call with this ID once the links have room for a write, and the ledger for the bytes of its reply.
    WaitForRoom { id: u64, call: Box<Call>, reply: Option<usize> },
    /// Hand the connection to the stream with this request ID.
    Stream(Box<LocalClient>, u64, Transfer),
    /// Answer the request with this ID, which may wait for other members.
    Access(u64, Box<AccessRequest>),
    /// Answer the request with this ID from the serial databases.
    Browse(u64, Box<BrowseRequest>),
    /// Submit the append with this ID once it is known to fit the memory.
    CheckImport { id: u64, frame_bytes: usize, append: Box<Append> },
    /// Close the connection after a framing error.
    Close(WireError),
}

/// Submits buffered requests, up to one connection's share of a batch. After an overload pause (`has_waited`), submits one request
/// even if the peer is still overloaded.
fn submit_frames(driver: &SharedDriver, reader: &mut FrameReader, client: Client<'_>, has_waited: bool) -> NextAction {
    let mut driver = driver.borrow_mut();
    for index in 0..limits::FRAMES_PER_BATCH_MAX {
        if !driver.may_read(client.id) {
            return NextAction::Wait;
        }
        if driver.peer.is_overloaded() && !(has_waited && index == 0) {
            return NextAction::Backoff;
        }

        match reader.next_frame() {
            Ok(Some(frame)) if frame.kind() == ExtensionKind::StreamRequest as u8 => {
                if let Some(stream) = submit_stream_request(&mut driver, &frame, client) {
                    return stream;
                }
            }
            Ok(Some(frame)) if frame.kind() == ExtensionKind::AccessRequest as u8 => match decode_access_request(&frame) {
                Ok(request) => return NextAction::Access(frame.id(), Box::new(request)),
                Err(error) => driver.fail_request(client.id, frame.id(), bad_request(error)),
            },
            Ok(Some(frame)) => {
                if let Some(action) = submit_request(&mut driver, &frame, client) {
                    return action;
                }
            }
            Ok(None) => return NextAction::Read,
            Err(error) => return NextAction::Close(error),
        }
    }
    NextAction::Yield
}

/// `None` if the next frame may follow at once.
fn submit_request(driver: &mut Driver, frame: &Frame, client: Client<'_>) -> Option<NextAction> {
    let Client { id: client, principal, watch } = client;
    let submit = |driver: &mut Driver, call| {
        driver.count_call(client, &call, frame.bytes().len());
        driver.charge_request(client, frame.id(), &call, frame.bytes().len());
        let reply = driver.reserve_reply(client, frame.id(), &call).err();
        if reply.is_some() || (driver.has_congested_link && call.is_write()) {
            return Some(NextAction::WaitForRoom { id: frame.id(), call: Box::new(call), reply });
        }
        driver.on_client_call(client, watch, frame.id(), call);
        None
    };

    if frame.kind() == ExtensionKind::Transaction as u8 {
        match decode_transaction(frame).map(TransactionRequest::from).map(Append::of) {
            Ok(Ok(append)) => match principal.authorize_transaction(append.transaction()) {
                Ok(()) => {
                    let frame_bytes = frame.bytes().len();
                    return Some(NextAction::CheckImport { id: frame.id(), frame_bytes, append: Box::new(append) });
                }
                Err(denied) => driver.answer(client, frame.id(), Response::Transaction(Err(denied))),
            },
            Ok(Err(transaction)) => return submit(driver, Call::Transaction(transaction)),
            Err(error) => driver.answer(client, frame.id(), Response::Transaction(Err(bad_request(error)))),
        }
    } else if frame.kind() == ExtensionKind::AdminRequest as u8 {
        match decode_admin_request(frame) {
            Ok(request) => return submit(driver, Call::Admin(Box::new(request))),
            Err(error) => driver.fail_request(client, frame.id(), bad_request(error)),
        }
    } else if frame.kind() == ExtensionKind::BrowseRequest as u8 {
        match decode_browse_request(frame) {
            Ok(request) => return Some(NextAction::Browse(frame.id(), Box::new(request))),
            Err(error) => driver.fail_request(client, frame.id(), bad_request(error)),
        }
    } else if frame.kind() == ExtensionKind::ReverseList as u8 {
        match decode_reverse_list(frame) {
            Ok(list) => {
                let scan = Request::Scan { list, delimiter: Bytes::new(), direction: Direction::Reverse };
                return submit(driver, Call::Request(scan));
            }
            Err(error) => driver.fail_request(client, frame.id(), bad_request(error)),
        }
    } else if frame.kind() == ExtensionKind::ChangesRequest as u8 {
        match decode_changes_request(frame) {
            Ok(request) => return submit(driver, Call::Changes(Box::new(request))),
            Err(error) => driver.answer(client, frame.id(), Response::Changes(Box::new(Err(bad_request(error))))),
        }
    } else if frame.kind() == ExtensionKind::Slow as u8 {
        match decode_slow(frame) {
            Ok(are_wanted) => driver.set_step_back_notices(client, are_wanted),
            Err(error) => driver.fail_request(client, frame.id(), bad_request(error)),
        }
    } else {
        match decode_request(frame) {
            Ok(request) => return submit(driver, Call::Request(request)),
            Err(error) => match error.failure() {
                Some(failure) => driver.fail_request(client, frame.id(), failure),
                None => return Some(NextAction::Close(error)),
            },
        }
    }
    None
}

/// Answers the request, unless it starts a stream.
fn submit_stream_request(driver: &mut Driver, frame: &Frame, client: Client<'_>) -> Option<NextAction> {
    let misplaced = |message: &str| StreamReply::Failed(Failure::new(FailureKind::BadRequest, message));
    let transfer = match decode_stream_request(frame) {
        Ok(StreamRequest::Upload(request)) => Ok(Transfer::Upload(request)),
        Ok(StreamRequest::Download(request)) => Ok(Transfer::Download(request)),
        Ok(StreamRequest::Usage) => Err(client
            .principal
            .authorize(Action::Status)
            .map_or_else(StreamReply::Failed, |()| StreamReply::Usage(driver.object_usage))),
        Ok(StreamRequest::End(_)) => Err(misplaced("no upload is in progress on this connection")),
        Err(error) => Err(StreamReply::Failed(bad_request(error))),
    };

    let reply = match transfer {
        Ok(transfer) => match driver.begin_stream(client.id) {
            Some(local) => return Some(NextAction::Stream(Box::new(local), frame.id(), transfer)),
            None => misplaced("a stream needs a connection with no request in flight; open another one"),
        },
        Err(reply) => reply,
    };

    driver.begin_request(client.id);
    driver.end_request(client.id, |out| encode_stream_reply(frame.id(), &reply, out));
    None
}

fn bad_request(error: ExtensionError) -> Failure {
    Failure::new(FailureKind::BadRequest, error.to_string())
}

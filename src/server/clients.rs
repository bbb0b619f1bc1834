//! Serves native client connections after the handshake.

use super::connection::Connection;
use super::driver::{Driver, SharedDriver};
use super::handshake::{self, Established};
use super::reader::FrameReader;
use crate::limits;
use crate::message::{Failure, FailureKind};
use crate::wire::{
    ExtensionError, ExtensionKind, Frame, RefusalCode, Refused, WireError, decode_admin_request, decode_request, decode_transaction,
};
use std::time::Duration;
use tokio::time::timeout;

/// Serves one client until its connection ends.
pub(super) async fn serve_client(driver: SharedDriver, established: Established) {
    let Established { mut reader, connection, protocol } = established;
    let client = driver.borrow_mut().add_client(connection.clone());
    let refused = match client {
        Some(client) => {
            let refused = serve_requests(&driver, &mut reader, &connection, client, protocol).await;
            driver.borrow_mut().remove_client(client);
            refused
        }
        None => Some(Refused::too_many_connections(limits::CLIENT_CONNECTIONS_MAX)),
    };
    let Some(refused) = refused else { return connection.close() };
    tracing::debug!(address = %connection.address, reason = %refused.message, "closed a client connection");
    handshake::reject(&connection, &refused);
    // Dropping it shuts down the write half.
    drop(connection);
    reader.linger().await;
}

/// Serves requests until the connection ends. Returns the refusal to send if the server must close it.
async fn serve_requests(
    driver: &SharedDriver,
    reader: &mut FrameReader,
    connection: &Connection,
    client: u64,
    protocol: u16,
) -> Option<Refused> {
    let mut has_waited = false;
    while !connection.is_closed() {
        match submit_frames(driver, reader, client, protocol, std::mem::take(&mut has_waited)) {
            NextAction::Read => {
                if !reader.read(connection).await {
                    break;
                }
            }
            NextAction::Yield => tokio::task::yield_now().await,
            NextAction::Wait => connection.paused().await,
            NextAction::Backoff => {
                let _ = timeout(Duration::from_millis(limits::RETRY_AFTER_MS.into()), connection.closed()).await;
                has_waited = true;
            }
            NextAction::Close(error) => return Some(Refused { code: RefusalCode::NoHello, message: error.to_string() }),
        }
    }
    None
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
    /// Close the connection after a framing error.
    Close(WireError),
}

/// Submits buffered requests, up to one connection's share of a batch. After an overload pause (`has_waited`), submits one request
/// even if the peer is still overloaded.
fn submit_frames(driver: &SharedDriver, reader: &mut FrameReader, client: u64, protocol: u16, has_waited: bool) -> NextAction {
    let mut driver = driver.borrow_mut();
    for index in 0..limits::FRAMES_PER_BATCH_MAX {
        if !driver.may_read(client) {
            return NextAction::Wait;
        }
        if driver.peer.is_overloaded() && !(has_waited && index == 0) {
            return NextAction::Backoff;
        }
        match reader.next_frame() {
            Ok(Some(frame)) => {
                if let Err(error) = submit_request(&mut driver, &frame, client, protocol) {
                    return NextAction::Close(error);
                }
            }
            Ok(None) => return NextAction::Read,
            Err(error) => return NextAction::Close(error),
        }
    }
    NextAction::Yield
}

/// Fails only if the stream is unusable after this frame.
fn submit_request(driver: &mut Driver, frame: &Frame, client: u64, protocol: u16) -> Result<(), WireError> {
    if ExtensionKind::Transaction.matches(frame, protocol) {
        driver.on_transaction(client, frame.id(), decode_transaction(frame).map_err(bad_request));
    } else if ExtensionKind::AdminRequest.matches(frame, protocol) {
        match decode_admin_request(frame) {
            Ok(request) => driver.on_admin(client, frame.id(), request),
            Err(error) => driver.fail_request(client, frame.id(), bad_request(error)),
        }
    } else {
        match decode_request(frame) {
            Ok(request) => driver.on_request(client, protocol, frame.id(), request),
            Err(error) => driver.fail_request(client, frame.id(), error.failure().ok_or(error)?),
        }
    }
    Ok(())
}

fn bad_request(error: ExtensionError) -> Failure {
    Failure { kind: FailureKind::BadRequest, message: error.to_string(), retry_after_ms: 0 }
}

//! Serves native client connections after the handshake.

use super::connection::Connection;
use super::driver::{Core, SharedCore};
use super::handshake::{self, Greeted};
use super::reader::FrameReader;
use crate::limits;
use crate::wire::{Frame, RefusalCode, Refused, WireError, decode_request};
use std::time::Duration;
use tokio::time::timeout;

/// Serves one client until its connection ends.
pub(super) async fn serve_client(core: SharedCore, greeted: Greeted) {
    let Greeted { mut reader, connection } = greeted;
    let client = core.borrow_mut().add_client(connection.clone());
    let refused = match client {
        Some(client) => {
            let refused = serve_requests(&core, &mut reader, &connection, client).await;
            core.borrow_mut().remove_client(client);
            refused
        }
        None => Some(Refused::too_many_connections(limits::CLIENT_CONNECTIONS_MAX)),
    };
    let Some(refused) = refused else { return connection.close() };
    tracing::debug!(address = %connection.address, reason = %refused.message, "closed a client connection");
    handshake::turn_away(&connection, &refused);
    // Dropping it shuts down the write half.
    drop(connection);
    reader.linger().await;
}

/// Serves requests until the connection ends. Returns the refusal to send if the server must close it.
async fn serve_requests(core: &SharedCore, reader: &mut FrameReader, connection: &Connection, client: u64) -> Option<Refused> {
    let mut has_waited = false;
    while !connection.is_closed() {
        match take_turn(core, reader, client, std::mem::take(&mut has_waited)) {
            Turn::Read => {
                if !reader.read(connection).await {
                    break;
                }
            }
            Turn::Yield => tokio::task::yield_now().await,
            Turn::Wait => connection.paused().await,
            Turn::WaitForRoom => {
                let _ = timeout(Duration::from_millis(limits::RETRY_HINT_MS.into()), connection.closed()).await;
                has_waited = true;
            }
            Turn::End(error) => return Some(Refused { code: RefusalCode::NoHello, message: error.to_string() }),
        }
    }
    None
}

/// A reader task's next action after submitting a batch.
enum Turn {
    /// Read more from the socket.
    Read,
    /// Yield to other tasks: this connection has used its share of the batch.
    Yield,
    /// Wait for the client's in-flight requests or unread responses to drain.
    Wait,
    /// Pause because the peer is overloaded. Rejecting immediately would only add load through retries.
    WaitForRoom,
    /// Close the connection after a framing error.
    End(WireError),
}

/// Submits buffered requests, up to one connection's share of a batch. After an overload pause (`has_waited`), submits one request
/// even if the peer is still overloaded.
fn take_turn(core: &SharedCore, reader: &mut FrameReader, client: u64, has_waited: bool) -> Turn {
    let mut core = core.borrow_mut();
    for number in 0..limits::FRAMES_PER_TURN_MAX {
        if !core.may_read(client) {
            return Turn::Wait;
        }
        if core.peer.is_overloaded() && !(has_waited && number == 0) {
            return Turn::WaitForRoom;
        }
        match reader.take() {
            Ok(Some(frame)) => {
                if let Err(error) = take_request(&mut core, &frame, client) {
                    return Turn::End(error);
                }
            }
            Ok(None) => return Turn::Read,
            Err(error) => return Turn::End(error),
        }
    }
    Turn::Yield
}

/// Fails only if the stream is unusable after this frame.
fn take_request(core: &mut Core, frame: &Frame, client: u64) -> Result<(), WireError> {
    match decode_request(frame) {
        Ok(request) => core.request(client, frame.id(), request),
        Err(error) => core.answer(client, frame.id(), error.failure().ok_or(error)?),
    }
    Ok(())
}

//! Native uploads and downloads. Each has a connection to itself, and uses its socket directly for the sake of backpressure.

use super::connection::Connection;
use super::monitor::{Caller, KeyList, Monitor};
use super::objects::DOWNLOAD_IDLE_TIMEOUT;
use super::stream_input::StreamInput;
use super::{LocalClient, Source, Stored, Worker, limit_unsent};
use crate::limits::STREAM_IDLE_MS;
use crate::message::{Body, Failure, FailureKind, KeyOperation, Manifest, Mutation};
use crate::ops::{Guard, Lookup, Read, Scope, Upload, WriteOptions, Written, unexpected_reply};
use crate::transport::{Reader, Writer};
use crate::wire::{self, DownloadRequest, StreamReply, StreamRequest, UploadRequest};
use bytes::{Buf, Bytes, BytesMut};
use std::io::{self, ErrorKind};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The request that starts a stream.
pub(super) enum Transfer {
    Upload(Box<UploadRequest>),
    Download(Box<DownloadRequest>),
}

impl Transfer {
    fn name(&self) -> &'static str {
        if matches!(self, Transfer::Upload(_)) { "upload" } else { "download" }
    }

    fn key(&self) -> &[u8] {
        match self {
            Transfer::Upload(request) => &request.operation.key,
            Transfer::Download(request) => &request.key,
        }
    }
}

/// Reports a stream to the monitor.
struct Meter<'a> {
    monitor: &'a Monitor,
    caller: Caller<'a>,
    command: &'static str,
    keys: KeyList,
    /// When data last came from the client or went to it. The time before that depends on the client.
    waiting_since: Mutex<Instant>,
}

impl Meter<'_> {
    fn on_transfer(&self, bytes: usize) {
        self.monitor.count_bytes(self.caller, &self.keys, bytes);
        *self.waiting_since() = Instant::now();
    }

    fn on_reply(&self) {
        self.monitor.slow_log.observe(self.caller, || self.command.into(), &self.keys, self.waiting_since().elapsed());
    }

    fn waiting_since(&self) -> MutexGuard<'_, Instant> {
        self.waiting_since.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs a stream on a worker's thread, up to its last frame, and returns the socket's read half. `None` if the client is gone or is
/// not reading.
pub(super) async fn serve_stream(
    client: &LocalClient,
    mut input: StreamInput,
    connection: &Connection,
    id: u64,
    transfer: Transfer,
) -> Option<Reader> {
    let (index, _assignment) = Worker::assign(client.workers());
    let worker = &client.workers()[index];
    let client = client.on(worker);
    let socket = connection.socket();
    let address = connection.address.clone();

    // The request has been read already, so a long pause must be noticed from now, and not from when the task starts.
    let disconnected = client.disconnected();
    let task = move || async move {
        let caller = Caller { frontend: client.name(), address: &address, token: client.principal().token_name() };
        let keys = KeyList::of([transfer.key()]);
        client.monitor().count_request(caller, &keys, 0);

        let meter =
            Meter { monitor: client.monitor(), caller, command: transfer.name(), keys, waiting_since: Instant::now().into() };
        let sent = tokio::select! {
            biased;
            () = disconnected => None,
            sent = run(&client, &mut input, Sender { socket: &socket, id, meter: &meter }, transfer) => sent.ok(),
        };
        sent.map(|()| input.socket)
    };
    worker.run(task).await?
}

async fn run(client: &LocalClient, input: &mut StreamInput, sender: Sender<'_>, transfer: Transfer) -> io::Result<()> {
    let last = match transfer {
        Transfer::Upload(request) => {
            let source = Frames { input, unready: Some(sender), meter: sender.meter, checksum: None };
            upload(client, *request, source).await.unwrap_or_else(StreamReply::Failed)
        }
        Transfer::Download(request) => download(client, *request, sender).await?,
    };
    sender.reply(last).await
}

async fn upload(client: &LocalClient, request: UploadRequest, source: Frames<'_>) -> Result<StreamReply, Failure> {
    let UploadRequest { operation, content_type, expiry, context, length, w, strict, deadline_ms, .. } = request;
    let KeyOperation { key, path, conditions, mutation, wants_value, last_writer_wins, .. } = operation;
    let guard = Guard { scope: Scope::Path(path), conditions, wants_value, last_writer_wins };
    let options = WriteOptions {
        expiry: Some(expiry),
        guard,
        context,
        w,
        strict,
        deadline_ms,
        wants_context: true,
        ..WriteOptions::default()
    };
    let upload = Upload { key, content_type, length, options };

    let is_restore = matches!(mutation, Some(Mutation::Restore(..)));
    let mut publication = upload.publication();
    publication.step.write = mutation.map(Into::into);
    match client.objects().upload(publication, length, source).await? {
        Stored::Small(..) if is_restore => {
            Err(Failure::new(FailureKind::BadRequest, "only a large object is restored by an upload; nothing was written"))
        }
        Stored::Small(value, _reservation) => {
            let body = Body::of_type(&upload.content_type, value)
                .map_err(|error| Failure::new(FailureKind::BadRequest, error.to_string()))?;
            match upload.into_write(body).send(client).await? {
                Written::Plain(receipt) => Ok(StreamReply::Written(Box::new(receipt))),
                Written::Transacted(outcome) | Written::Returned(outcome, _) => Ok(StreamReply::Transacted(outcome)),
                Written::Missing => Err(unexpected_reply()),
            }
        }
        Stored::Object(published) => Ok(StreamReply::Transacted(published.outcome)),
        Stored::ConditionFailed(outcome) => Ok(StreamReply::Transacted(outcome)),
    }
}

/// Sends all but the last frame, which it returns.
async fn download(client: &LocalClient, request: DownloadRequest, sender: Sender<'_>) -> io::Result<StreamReply> {
    let DownloadRequest { key, object, range, r, session, last_writer_wins, deadline_ms } = request;
    let last_writer_wins = last_writer_wins && object.is_none();
    let read = Read { r, session, last_writer_wins, deadline_ms, wants_context: true, ..Read::of(key) };
    let found = match read.send(client).await {
        Ok(Lookup::Found(found)) => Box::new(found),
        Ok(Lookup::Missing(missing)) => return Ok(StreamReply::Missing(missing)),
        Err(failure) => return Ok(StreamReply::Failed(failure)),
    };

    let manifest = match object {
        Some(id) => found.manifests().find(|manifest| manifest.id == id),
        None => found.value.as_ref().and_then(Manifest::of),
    };
    let Some(manifest) = manifest else { return Ok(StreamReply::Found(found)) };

    let mut stream = client.objects().download(manifest.clone(), range);
    sender.reply(StreamReply::Sending(found, manifest)).await?;
    limit_unsent(sender.socket.tcp());
    loop {
        let mut frame = BytesMut::new();
        match stream.next().await {
            Some(Ok(piece)) => wire::encode_stream_data(sender.id, &piece, &mut frame).map_err(io::Error::other)?,
            Some(Err(failure)) => return Ok(StreamReply::Failed(failure)),
            None => return Ok(StreamReply::End),
        }

        tokio::select! {
            biased;
            sent = sender.send(frame, DOWNLOAD_IDLE_TIMEOUT) => sent?,
            () = stream.watch().failed() => return Err(ErrorKind::TimedOut.into()),
        }
    }
}

/// Writes the frames of one stream.
#[derive(Clone, Copy)]
struct Sender<'a> {
    socket: &'a Writer,
    id: u64,
    meter: &'a Meter<'a>,
}

impl Sender<'_> {
    async fn reply(self, reply: StreamReply) -> io::Result<()> {
        self.meter.on_reply();
        let mut frame = BytesMut::new();
        wire::encode_stream_reply(self.id, &reply, &mut frame).map_err(io::Error::other)?;

        // Other replies may hold a value, which is outside the streams' budget.
        let is_end = matches!(reply, StreamReply::End);
        self.send(frame, if is_end { DOWNLOAD_IDLE_TIMEOUT } else { Duration::from_millis(STREAM_IDLE_MS) }).await
    }

    async fn send(self, mut frame: BytesMut, idle_timeout: Duration) -> io::Result<()> {
        let bytes = frame.len();
        while !frame.is_empty() {
            timeout(idle_timeout, self.socket.writable()).await??;
            match self.socket.try_write(&frame) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => frame.advance(written?),
            }
        }
        self.meter.on_transfer(bytes);
        Ok(())
    }
}

/// The frames of an upload, as its source.
struct Frames<'a> {
    input: &'a mut StreamInput,
    /// Present until `Ready` has been sent.
    unready: Option<Sender<'a>>,
    meter: &'a Meter<'a>,
    checksum: Option<u64>,
}

impl Source for Frames<'_> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if let Some(sender) = self.unready.take() {
            sender.reply(StreamReply::Ready).await?;
        }
        if let Some(piece) = self.input.data().await? {
            self.meter.on_transfer(piece.len());
            return Ok(Some(piece));
        }
        let Ok(StreamRequest::End(checksum)) = wire::decode_stream_request(&self.input.frame().await?) else {
            return Err(io::Error::other("expected a data frame or the end of the upload"));
        };
        self.meter.on_transfer(0);
        self.checksum = checksum;
        Ok(None)
    }

    fn checksum(&self) -> Option<u64> {
        self.checksum
    }
}

//! The response body of a large object.

use crate::message::Failure;
use crate::server::ObjectStream;
use axum::body::Body;
use bytes::Bytes;
use hyper::body::Frame;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Waits for the first piece, so that an unreadable object gets an error status. A later failure closes the connection short of
/// its `Content-Length`.
pub(crate) async fn start_body(mut rest: ObjectStream) -> Result<Body, Failure> {
    let first = rest.next().await.transpose()?;
    Ok(Body::new(ObjectBody { first, rest }))
}

struct ObjectBody {
    first: Option<Bytes>,
    rest: ObjectStream,
}

impl hyper::body::Body for ObjectBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Some(Ok(Frame::data(first)))),
            None => self.rest.poll_next(context).map_ok(Frame::data).map_err(|failure| io::Error::other(failure.message)),
        }
    }
}

//! A write timeout, which disconnects clients that stop reading responses.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) type Timer<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// A socket whose writes fail if they make no progress before a timer completes.
pub(super) struct WriteTimeout<'a, S> {
    socket: S,
    start_timer: &'a dyn Fn() -> Timer<'a>,
    /// Set by every write.
    has_written: &'a Cell<bool>,
    /// The timer that runs while writes are blocked.
    timer: Option<Timer<'a>>,
}

impl<'a, S> WriteTimeout<'a, S> {
    pub(super) fn new(socket: S, start_timer: &'a dyn Fn() -> Timer<'a>, has_written: &'a Cell<bool>) -> WriteTimeout<'a, S> {
        WriteTimeout { socket, start_timer, has_written, timer: None }
    }

    fn check_timeout<T>(&mut self, context: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.timer = None;
            return written;
        }

        let timer = self.timer.get_or_insert_with(self.start_timer);
        ready!(timer.as_mut().poll(context));
        self.timer = None;
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<'_, S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<'_, S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.has_written.set(true);
        let written = Pin::new(&mut self.socket).poll_write(context, bytes);
        self.check_timeout(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.has_written.set(true);
        let written = Pin::new(&mut self.socket).poll_write_vectored(context, slices);
        self.check_timeout(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.socket).poll_flush(context);
        self.check_timeout(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

//! A connection and its halves. They behave alike with and without TLS.

#[cfg(feature = "server")]
use super::close_probe::CloseProbe;
use super::error::CertificateProblem;
use super::identity::verify_name;
use super::session::{Session, with_buffer};
use bytes::BufMut;
use socket2::SockRef;
use std::io::{self, ErrorKind, IoSlice};
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// An established connection.
pub(crate) struct Socket {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

/// The read half. Reads are cancel safe.
pub(crate) struct Reader {
    tcp: OwnedReadHalf,
    session: SharedSession,
}

/// The write half. Dropping it ends the output.
///
/// As with OpenSSL, a write that would block may have begun: the next one must start with the same bytes.
pub(crate) struct Writer {
    /// Shared only with probes, which hold it weakly.
    tcp: Arc<OwnedWriteHalf>,
    session: SharedSession,
}

/// `None` without TLS.
#[derive(Clone)]
struct SharedSession(Option<Arc<Mutex<Session>>>);

impl SharedSession {
    fn lock(&self) -> Option<MutexGuard<'_, Session>> {
        self.0.as_ref().map(|session| session.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Socket {
    pub(crate) fn plaintext(tcp: TcpStream) -> Socket {
        Socket::new(tcp, None)
    }

    pub(super) fn new(tcp: TcpStream, session: Option<Session>) -> Socket {
        let ((read, write), session) = (tcp.into_split(), SharedSession(session.map(|session| Arc::new(Mutex::new(session)))));
        Socket { reader: Reader { tcp: read, session: session.clone() }, writer: Writer { tcp: Arc::new(write), session } }
    }

    /// The underlying socket, for its options and addresses.
    pub(crate) fn tcp(&self) -> &TcpStream {
        self.writer.tcp()
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.writer.session.0.is_some()
    }

    /// True if the remote side has presented a certificate from a trusted CA.
    pub(crate) fn is_certified(&self) -> bool {
        self.writer.session.lock().is_some_and(|session| session.tls.peer_certificates().is_some())
    }

    /// Checks that the remote side's certificate, if any, names the host of `address`.
    pub(crate) fn verify_name(&self, address: &str) -> Result<(), CertificateProblem> {
        let session = self.writer.session.lock();
        let certificate = session.as_ref().and_then(|session| session.tls.peer_certificates()?.first());
        certificate.map_or(Ok(()), |certificate| verify_name(certificate, address))
    }

    /// A value that only the two ends of this TLS session share (`tls-exporter`, RFC 9266); empty without TLS.
    pub(crate) fn channel_binding(&self) -> Vec<u8> {
        self.writer.session.lock().map_or(Vec::new(), |session| {
            let exported = session.tls.export_keying_material(vec![0; 32], b"EXPORTER-Channel-Binding", Some(&[]));
            exported.expect("the handshake is complete")
        })
    }
}

impl Reader {
    /// Waits until [`Reader::try_read_buf`] may succeed.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        if self.session.lock().is_some_and(|session| session.is_readable()) { Ok(()) } else { self.tcp.readable().await }
    }

    /// Like [`TcpStream::try_read_buf`].
    pub(crate) fn try_read_buf(&self, buffer: &mut impl BufMut) -> io::Result<usize> {
        let Some(mut session) = self.session.lock() else { return self.tcp.try_read_buf(buffer) };
        if !session.is_readable() {
            with_buffer(buffer.chunk_mut().len(), |ciphertext| {
                let read = self.tcp.try_read(ciphertext)?;
                session.receive(&ciphertext[..read])
            })?;
        }
        if session.is_readable() { Ok(session.take(buffer)) } else { Err(ErrorKind::WouldBlock.into()) }
    }
}

impl AsyncRead for Reader {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Reader { tcp, session } = self.get_mut();
        let Some(mut session) = session.lock() else { return Pin::new(tcp).poll_read(context, buffer) };
        while !session.is_readable() {
            ready!(with_buffer(buffer.remaining(), |ciphertext| {
                let mut ciphertext = ReadBuf::new(ciphertext);
                ready!(Pin::new(&mut *tcp).poll_read(context, &mut ciphertext))?;
                Poll::Ready(session.receive(ciphertext.filled()))
            }))?;
        }
        session.take(buffer);
        Poll::Ready(Ok(()))
    }
}

impl Writer {
    /// The underlying socket, for its options and addresses.
    pub(crate) fn tcp(&self) -> &TcpStream {
        OwnedWriteHalf::as_ref(&self.tcp)
    }

    #[cfg(feature = "server")]
    pub(crate) fn close_probe(&self) -> CloseProbe {
        CloseProbe(Arc::downgrade(&self.tcp))
    }

    /// Waits until [`Writer::try_write`] may succeed.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.tcp.writable().await
    }

    /// Like [`TcpStream::try_write`].
    pub(crate) fn try_write(&self, data: &[u8]) -> io::Result<usize> {
        match self.session.lock() {
            None => self.tcp.try_write(data),
            Some(mut session) => session.try_write(self.tcp(), &[IoSlice::new(data)]),
        }
    }

    fn poll_when_writable(&self, context: &mut Context<'_>, write: impl Fn() -> io::Result<usize>) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.tcp().poll_write_ready(context))?;
            match write() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn try_close(&self) {
        if let Some(mut session) = self.session.lock() {
            session.try_close(self.tcp());
        }
    }
}

impl AsyncWrite for Writer {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_when_writable(context, || self.try_write(data))
    }

    fn poll_write_vectored(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.poll_when_writable(context, || match self.session.lock() {
            None => self.tcp.try_write_vectored(data),
            Some(mut session) => session.try_write(self.tcp(), data),
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.try_close();
        Poll::Ready(match SockRef::from(self.tcp()).shutdown(Shutdown::Write) {
            // The remote side has reset the connection.
            Err(error) if error.kind() == ErrorKind::NotConnected => Ok(()),
            result => result,
        })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.try_close();
    }
}

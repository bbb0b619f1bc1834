//! Detects the close of a connection, or its input, without reading.

use futures_util::FutureExt;
use socket2::SockRef;
use std::io::ErrorKind;
use std::mem::MaybeUninit;
use std::sync::Weak;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;

/// Any thread may use it. It does not keep its connection open.
pub(crate) struct CloseProbe(pub(super) Weak<OwnedWriteHalf>);

impl CloseProbe {
    /// True if the remote side has closed its sending side, or the connection has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.upgrade().is_none_or(|half| has_hung_up(OwnedWriteHalf::as_ref(&half)))
    }

    /// Completes once it [is closed](CloseProbe::is_closed). Nobody else may read meanwhile.
    #[cfg(feature = "server")]
    pub(crate) async fn closed(&self) {
        /// Input that precedes the close keeps the socket readable, so that only polling finds the close.
        const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);

        let Some(half) = self.0.upgrade() else { return };
        let tcp: &TcpStream = OwnedWriteHalf::as_ref(&half);
        while tcp.peek(&mut [0]).await.is_ok() && !has_hung_up(tcp) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// True if input has arrived, even if the runtime has yet to notice.
#[cfg(feature = "server")]
pub(crate) fn has_unread_input(tcp: &TcpStream) -> bool {
    SockRef::from(tcp).peek(&mut [MaybeUninit::uninit()]).is_ok_and(|bytes| bytes > 0)
}

fn has_hung_up(tcp: &TcpStream) -> bool {
    match SockRef::from(tcp).peek(&mut [MaybeUninit::uninit()]) {
        Ok(0) => true,
        // Behind unread input, only the runtime's last poll shows the close.
        Ok(_) => tcp.ready(Interest::READABLE).now_or_never().is_some_and(|ready| ready.is_ok_and(|ready| ready.is_read_closed())),
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted),
    }
}

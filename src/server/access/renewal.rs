//! Reloads TLS files that have been replaced. Kubernetes and most issuers of certificates send no signal when they do that.

use super::Access;
use crate::limits::TLS_FILE_POLL_MS;
use crate::transport::{FrontendTls, ServerTls, TlsError};
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Polls the files until it is dropped.
pub(in crate::server) struct RenewalWatch {
    _stop: mpsc::Sender<()>,
}

impl RenewalWatch {
    /// `None` without TLS. The files are read on a thread of their own, since their file system may hang.
    pub(in crate::server) fn start(access: &Access) -> io::Result<Option<RenewalWatch>> {
        let peer = access.tls.clone();
        let frontend = access.frontend_tls.clone();
        if peer.is_none() && frontend.is_none() {
            return Ok(None);
        }

        let (_stop, stopped) = mpsc::channel();
        std::thread::Builder::new().name("henge-tls".into()).spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(TLS_FILE_POLL_MS)) == Err(RecvTimeoutError::Timeout) {
                log("the TLS files", peer.as_ref().and_then(ServerTls::poll));
                log("the frontends' TLS files", frontend.as_ref().and_then(FrontendTls::poll));
            }
        })?;
        Ok(Some(RenewalWatch { _stop }))
    }
}

fn log(files: &str, outcome: Option<Result<(), TlsError>>) {
    match outcome {
        Some(Ok(())) => tracing::info!("reloaded {files}, which have changed"),
        Some(Err(error)) => tracing::error!(%error, "{files} have changed and cannot be used; the previous ones stay in use"),
        None => {}
    }
}

//! Reserves loopback ports against all other tests on the machine, in any process.
//!
//! A peer's port must stay reserved while the peer is down, so binding the port itself would not do. Instead, a UDP socket on the
//! first port of a block stands for the whole block. henge uses no UDP, and the kernel frees the socket if its process dies.

use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::net::TcpSocket;

/// These are below the ephemeral ports, one of which an outgoing connection could take while a peer restarts.
const PORTS: Range<u16> = 10_000..32_000;
/// The ports that one socket reserves. `henge up` needs over 400, and a socket for each would exceed the limit of open files.
const BLOCK_LEN: u16 = 16;

/// Consecutive TCP ports on 127.0.0.1, which are reserved until this is dropped.
pub struct PortRange {
    pub first: u16,
    _locks: Vec<UdpSocket>,
}

impl PortRange {
    /// Reserves `count` free ports. Returns `None` if no range of that length is free.
    pub fn reserve(count: u16) -> Option<PortRange> {
        // The search goes on where the last one ended, so that a late client of one test does not reach a peer of the next.
        static BLOCKS_TRIED: AtomicUsize = AtomicUsize::new(0);

        let blocks = PORTS.len() / usize::from(BLOCK_LEN);
        let offset = std::process::id() as usize * 101;
        for _ in 0..blocks {
            let block = (offset + BLOCKS_TRIED.fetch_add(1, Ordering::Relaxed)) % blocks;
            if let Some(range) = PortRange::reserve_at(PORTS.start + block as u16 * BLOCK_LEN, count) {
                BLOCKS_TRIED.fetch_add(usize::from(count / BLOCK_LEN), Ordering::Relaxed);
                return Some(range);
            }
        }
        None
    }

    /// Reserves `count` ports from `first` on, which must be the first port of a block.
    pub fn reserve_at(first: u16, count: u16) -> Option<PortRange> {
        let ports = first..first + count;
        if ports.end > PORTS.end {
            return None;
        }

        let lock = |port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let locks = ports.clone().step_by(BLOCK_LEN.into()).map(lock).collect::<Option<_>>()?;
        ports.into_iter().all(is_free).then_some(PortRange { first, _locks: locks })
    }
}

/// Binds the port without listening. A child that another thread is starting holds a copy of every socket for a moment, and the copy
/// of a listener would keep the peer from binding the port.
fn is_free(port: u16) -> bool {
    let Ok(socket) = TcpSocket::new_v4() else { return false };
    socket.set_reuseaddr(true).is_ok() && socket.bind((Ipv4Addr::LOCALHOST, port).into()).is_ok()
}

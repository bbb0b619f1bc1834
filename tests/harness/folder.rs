//! Per-test directories and ports.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// A test's directory. Removed on drop unless the test fails.
pub struct Folder {
    path: PathBuf,
}

impl Folder {
    /// Creates an empty directory. `name` must be unique within the process.
    pub fn new(name: &str) -> Folder {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
        // Left by an earlier process with the same PID.
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).expect("target/tmp is writable");
        Folder { path }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("kept the failed test's directory: {}", self.path.display());
        } else {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// First port for tests. The range is below the ephemeral ports, one of which an outgoing connection could take while a peer
/// restarts.
const PORT_RANGE_START: u16 = 10_000;
/// Exclusive end of the port range.
const PORT_RANGE_END: u16 = 30_000;

/// Search cursor. Starts at a different offset in each process.
static NEXT: Mutex<Option<u16>> = Mutex::new(None);

/// Reserves `count` consecutive free ports on 127.0.0.1 within this process and returns the first.
pub fn free_ports(count: u16) -> u16 {
    let mut next = NEXT.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    let span = PORT_RANGE_END - PORT_RANGE_START;
    let mut first = next.unwrap_or_else(|| PORT_RANGE_START + (std::process::id().wrapping_mul(101) % u32::from(span)) as u16);
    for _ in 0..span {
        if first + count > PORT_RANGE_END {
            first = PORT_RANGE_START;
        }
        match (first..first + count).find(|port| TcpListener::bind(("127.0.0.1", *port)).is_err()) {
            Some(taken) => first = taken + 1,
            None => {
                *next = Some(first + count);
                return first;
            }
        }
    }
    panic!("no {count} consecutive free ports between {PORT_RANGE_START} and {PORT_RANGE_END}");
}

/// A loopback address with a free port.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(1))
}

/// A base port for `henge up`. Also reserves the ports of the frontends, which another test could take while a peer is down.
pub fn free_base_port(peers: u16) -> u16 {
    free_ports(401 + peers)
}

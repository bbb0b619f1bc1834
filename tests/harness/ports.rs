//! Free ports for the current test.

use super::port_range::PortRange;
use std::cell::RefCell;

thread_local! {
    /// Each test has a thread of its own, so its ports are released when it ends.
    static RESERVED: RefCell<Vec<PortRange>> = const { RefCell::new(Vec::new()) };
}

/// Reserves `count` consecutive free ports on 127.0.0.1 for the rest of the test, and returns the first.
pub fn free_ports(count: u16) -> u16 {
    let range = PortRange::reserve(count).unwrap_or_else(|| panic!("no {count} consecutive ports are free"));
    let first = range.first;
    RESERVED.with_borrow_mut(|reserved| reserved.push(range));
    first
}

/// A loopback address with a free port.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(1))
}

/// A base port for `henge up`. Also reserves the ports of the frontends, which another test could take while a peer is down.
pub fn free_base_port(peers: u16) -> u16 {
    free_ports(401 + peers)
}

#[test]
fn every_block_of_a_range_is_reserved_although_nothing_listens() {
    let first = free_ports(33);
    for block in [first, first + 16, first + 32] {
        assert!(PortRange::reserve_at(block, 1).is_none(), "{block} was reserved twice");
        std::net::TcpListener::bind(("127.0.0.1", block)).expect("a peer can listen on a reserved port");
    }
}

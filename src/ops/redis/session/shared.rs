//! The state that a connection shares with the others of its thread.

use super::multi::Block;
use crate::ops::redis::execution::combine::Groups;
use crate::ops::redis::execution::listener::Policy;
use crate::ops::redis::script::{Engine, Host};
use crate::ops::redis::sequencer::client::SerialClient;
use std::rc::Rc;

/// Where the blocks and scripts of one connection run.
#[derive(Clone)]
pub(super) struct Environment {
    pub(super) shared: Rc<Shared>,
    pub(super) script_host: Option<Rc<dyn Host>>,
    /// Present on the serial port.
    pub(super) serial: Option<SerialClient>,
}

/// The state of one thread's connections.
pub struct Shared {
    pub(super) engine: Rc<Engine>,
    /// The blocks that wait to share a commit.
    pub(super) blocks: Groups<Block>,
}

impl Shared {
    /// The state of a listener with one thread. See [`Engine::new`] for `random`.
    pub fn new(policy: Policy, random: u64) -> Shared {
        Shared::with_engine(Engine::new(policy, random))
    }

    pub(crate) fn with_engine(engine: Engine) -> Shared {
        Shared { engine: Rc::new(engine), blocks: Groups::default() }
    }
}

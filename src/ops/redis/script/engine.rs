//! The state that blocks and scripts need besides their keys: per thread and per listener.

use super::functions::Catalogs;
use super::{Cache, Vm};
use crate::ops::redis::allowance::{Allowance, ScriptUsage};
use crate::ops::redis::execution::listener::{Listener, Policy, Reads};
use crate::ops::redis::grants::Grant;
use crate::ops::redis::inquiry::Inquiries;
use crate::ops::redis::monitor::Feed;
use crate::ops::redis::response::Response;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// However full its peer is, a worker's script has this much for its result and its changes.
const FREE_BYTES_MIN: usize = 8 << 20;

/// The state in which one thread runs scripts, and commands on a copy of their keys.
pub struct Engine {
    pub(in crate::ops::redis) listener: Rc<Listener>,
    /// Kept between scripts, on a thread that runs them.
    pub(super) interpreter: Cell<Option<Vm>>,
    /// Used only on the thread of the sequencers.
    pub(super) catalogs: Catalogs,
    global: Arc<Global>,
}

/// The state of all threads.
pub(crate) struct Global {
    pub(crate) reads: Arc<Reads>,
    pub(crate) inquiries: Arc<Inquiries>,
    pub(crate) monitor: Feed,
    /// The address that refusals recommend. Set only for the sharded port of a peer that also has a serial port.
    pub(crate) serial_address: OnceLock<Arc<str>>,
    scripts: Mutex<Cache>,
    usage: Arc<ScriptUsage>,
}

impl Engine {
    /// The state of a listener with one thread. `random` makes its cursors and inquiries distinct from those of other peers.
    pub fn new(policy: Policy, random: u64) -> Engine {
        let global = Arc::new(Global::new(&policy, random, Arc::default()));
        Engine::for_thread(policy, global)
    }

    pub(crate) fn for_thread(policy: Policy, global: Arc<Global>) -> Engine {
        let listener = Rc::new(Listener::new(policy, global.reads.clone(), global.inquiries.clone()));
        Engine { listener, interpreter: Cell::new(None), catalogs: Catalogs::default(), global }
    }

    /// The limits of a script or block that begins now. Those of the serial port run one at a time, so each may have all free
    /// memory.
    pub(in crate::ops::redis) fn allowance(&self) -> Allowance {
        let mut allowance = self.listener.policy.allowance;
        let Some(free_bytes) = self.usage().working_bytes() else { return allowance };

        allowance.free_bytes = free_bytes.max(FREE_BYTES_MIN);
        if self.listener.policy.is_serial {
            allowance.memory_bytes = allowance.memory_bytes.max(free_bytes);
        }
        allowance
    }

    /// Sets aside at most `wanted` bytes for the interpreter of a script that begins now.
    pub(super) fn grant(&self, wanted: usize) -> Grant {
        let accounted_free = self.usage().working_bytes().unwrap_or(usize::MAX);
        self.usage().grants.grant(wanted, accounted_free, self.listener.policy.is_serial)
    }

    pub(super) fn serial_address(&self) -> Option<&Arc<str>> {
        self.global.serial_address.get()
    }

    #[inline]
    pub(in crate::ops::redis) fn monitor(&self) -> &Feed {
        &self.global.monitor
    }

    pub(in crate::ops::redis) fn usage(&self) -> &Arc<ScriptUsage> {
        &self.global.usage
    }

    /// Returns the reply to a script or block that has been undone, and tells the operator of it.
    pub(in crate::ops::redis) fn report_abort(&self, reply: impl Into<Response>) -> Response {
        let reply = reply.into();
        if let Response::Error(error) = &reply {
            self.usage().record_abort(error);
        }
        reply
    }

    pub(super) fn scripts(&self) -> MutexGuard<'_, Cache> {
        self.global.scripts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Global {
    /// See [`Engine::new`] for `random`.
    pub(crate) fn new(policy: &Policy, random: u64, usage: Arc<ScriptUsage>) -> Global {
        Global {
            reads: Arc::new(Reads::new(random)),
            inquiries: Arc::new(Inquiries::new(random, policy.is_serial)),
            monitor: Feed::new(policy.is_serial),
            serial_address: OnceLock::new(),
            scripts: Mutex::default(),
            usage,
        }
    }
}

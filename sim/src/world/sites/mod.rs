//! Distant zones: their outages, and Redis clients that rely on one site. The site oracle judges the replies.

mod clients;
mod extensions;
mod outages;
mod replies;

pub(crate) use outages::Loss;
pub(crate) use replies::{LOCAL, send_checked};

use crate::rng::SimRng;
use clients::SharedKey;
use extensions::ExpiringKey;
use outages::Outage;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The state of the workload.
#[derive(Default)]
pub(super) struct Sites {
    /// In order; they do not overlap.
    outages: Vec<Outage>,
    /// When each zone last lacked a peer because of a rolling restart.
    pub(super) restarted_at: BTreeMap<usize, u64>,
    clients: Vec<SimRng>,
    /// The clients whose task has not ended.
    busy_clients: usize,
    keys: Vec<Rc<SharedKey>>,
    expiring_keys: Vec<Rc<ExpiringKey>>,
    /// The number of keys that have been named.
    names: usize,
}

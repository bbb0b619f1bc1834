//! Deprecated aliases for renamed public items.

use super::{
    Apply, DotFilter, ExchangeMessage, KeyContext, MemberRecord, Message, OperationId, OperationOwner, ReplicaDiagnostics,
    RetiredActor, Step, dot_set_approx_bytes,
};
use crate::vclock::{Actor, DotSet, Entry, Generation};
use smallvec::SmallVec;

#[doc(hidden)]
#[deprecated = "renamed to `Lsn`"]
pub use super::Lsn as Position;

#[doc(hidden)]
#[deprecated = "renamed to `ExchangeMessage`"]
pub use super::ExchangeMessage as Comparing;

#[doc(hidden)]
#[deprecated = "renamed to `MemberUpdate`"]
pub use super::MemberUpdate as News;

#[doc(hidden)]
#[deprecated = "renamed to `MemberSummary`"]
pub use super::MemberSummary as Standing;

#[doc(hidden)]
#[deprecated = "renamed to `RetiredActor`"]
pub type EndedActor = RetiredActor;

#[doc(hidden)]
#[deprecated = "renamed to `DotReport`"]
pub use super::DotReport as Naming;

#[doc(hidden)]
#[deprecated = "renamed to `DotFilter`"]
pub type Uncovered = DotFilter;

#[doc(hidden)]
#[deprecated = "renamed to `OperationOwner`"]
pub use super::OperationOwner as Serves;

#[doc(hidden)]
#[deprecated = "renamed to `ReplicaDiagnostics`"]
pub type Holding = ReplicaDiagnostics;

#[doc(hidden)]
#[deprecated = "renamed to `dot_set_approx_bytes`"]
pub fn seen_bytes_about(dots: &DotSet) -> usize {
    dot_set_approx_bytes(dots)
}

impl ExchangeMessage {
    #[doc(hidden)]
    #[deprecated = "renamed to `approx_bytes`"]
    pub fn bytes_about(&self) -> u64 {
        self.approx_bytes()
    }
}

impl KeyContext {
    #[doc(hidden)]
    #[deprecated = "renamed to `approx_bytes`"]
    pub fn bytes_about(&self) -> usize {
        self.approx_bytes()
    }
}

impl Step {
    #[doc(hidden)]
    #[deprecated = "renamed to `approx_bytes`"]
    pub fn bytes_about(&self) -> usize {
        self.approx_bytes()
    }
}

impl Apply {
    #[doc(hidden)]
    #[deprecated = "renamed to `is_batchable`"]
    pub fn is_usual(&self) -> bool {
        self.is_batchable()
    }
}

impl DotFilter {
    #[doc(hidden)]
    #[deprecated = "renamed to `for_whole_value`"]
    pub fn by_whole(written: &Entry) -> DotFilter {
        DotFilter::for_whole_value(written)
    }
}

impl MemberRecord {
    #[doc(hidden)]
    #[deprecated = "renamed to `retired_at`"]
    pub fn ended_at(&self, actor: Actor) -> Option<Generation> {
        self.retired_at(actor)
    }
}

impl Message {
    #[doc(hidden)]
    #[deprecated = "renamed to `client_operations`"]
    pub fn serves(&self) -> Option<(&'static str, OperationOwner, SmallVec<[OperationId; 1]>)> {
        self.client_operations()
    }
}

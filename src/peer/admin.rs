//! Admin requests, which span all components.

use super::request::admit::not_formed;
use super::request::operation::{ReplyTo, send_reply, send_uncounted};
use super::{Effect, Now, Peer};
use crate::membership::{AdminReply, PROTOCOL, RingConfig, RingState};
use crate::message::journal_key::JournalKey;
use crate::message::{DatabaseId, Failure, FailureKind, Lsn, Reply, Request};
use crate::ring::{Change, ClusterId, MemberId, Placement, PlacementError};
use std::collections::BTreeMap;

/// Why this peer cannot form a cluster.
#[derive(Debug, thiserror::Error)]
enum FormError {
    #[error(transparent)]
    Placement(#[from] PlacementError),
    #[error("{name} (member {member:?}) belongs to cluster {current:?} already and cannot be formed into cluster {requested:?}")]
    AlreadyFormed { name: String, member: MemberId, current: ClusterId, requested: ClusterId },
    #[error("{name} (member {member:?}) is not a founding member of cluster {cluster:?}")]
    NotAFounder { name: String, member: MemberId, cluster: ClusterId },
    #[error("the cluster requires protocol {protocol}: upgrade {name}")]
    Outdated { name: String, protocol: u16 },
}

impl Peer {
    pub(super) fn on_admin_request(&mut self, now: Now, to: ReplyTo, request: &Request, outbox: &mut Vec<Effect>) {
        let (reply, after) = match request {
            Request::Describe => (Reply::Description(self.description()), Lsn(0)),
            Request::Status => (Reply::Status(Box::new(self.status(now))), Lsn(0)),
            Request::Form(form) => match self.form(now, form.change.clone(), outbox) {
                Ok(after) => (Reply::Formed, after),
                Err(error) => (Failure::new(FailureKind::BadRequest, error.to_string()).into(), Lsn(0)),
            },
            Request::Ring => {
                // Every client asks when it connects, `henge form` included, so having no ring yet is not counted as a failure.
                let reply = self.ring_table().map_or_else(|| not_formed(&self.env.cluster).into(), Reply::Ring);
                send_uncounted(&mut self.env.cx(now, outbox), to, reply, Lsn(0));
                return;
            }
            _ => unreachable!("data requests are admitted separately"),
        };
        send_reply(&mut self.env.cx(now, outbox), to, reply, after);
    }

    /// The entries of a journal that this peer has only in its register, for a backup that finds no majority to commit them.
    pub(super) fn journal_tail(&self, number: u8) -> AdminReply {
        let Some(database) = DatabaseId::new(number.into()) else {
            return AdminReply::Refused(format!("there is no database {number}"));
        };

        let partition = self.env.cluster.partition_of(&JournalKey::Head.of(database));
        if !self.env.cluster.is_holder(partition) {
            return AdminReply::JournalTail(None, BTreeMap::new());
        }

        let store = self.replica.store();
        let register = store.register(partition);
        let entries = register.journal_tail(database, |dot| store.clock(partition).contains(dot));
        AdminReply::JournalTail(register.votes().accepted_ballot(), entries)
    }

    /// Applies the bootstrap membership change (change 0), idempotently. Returns the LSN that must be durable before it is
    /// acknowledged.
    fn form(&mut self, now: Now, change: Change, outbox: &mut Vec<Effect>) -> Result<Lsn, FormError> {
        let placement = Placement::from_changes(std::slice::from_ref(&change))?;
        if let Some(current) = self.env.cluster.placement() {
            if self.replica.store().membership() == std::slice::from_ref(&change) {
                return Ok(self.replica.store().appended());
            }
            return Err(FormError::AlreadyFormed {
                name: self.env.cluster.config().name.clone(),
                member: self.env.cluster.me(),
                current: current.cluster(),
                requested: placement.cluster(),
            });
        }

        if !placement.members().iter().any(|known| known.member == self.env.cluster.me()) {
            return Err(FormError::NotAFounder {
                name: self.env.cluster.config().name.clone(),
                member: self.env.cluster.me(),
                cluster: placement.cluster(),
            });
        }

        let config = RingConfig::initial(&change);
        if config.protocol > PROTOCOL {
            return Err(FormError::Outdated { name: self.env.cluster.config().name.clone(), protocol: config.protocol });
        }

        let store = self.replica.store_mut();
        let lsn = store.join_cluster(&change, &RingState::new(config, Some(store.actor())));
        self.start_ring(now, lsn, outbox);
        self.ring.announce_members();
        Ok(lsn)
    }
}

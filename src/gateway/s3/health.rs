//! MinIO's health routes, which `mc ready` and the probes of existing deployments request.

use super::request::Request;
use super::response::{Answer, empty, set_header};
use crate::ops::s3::{Code, Error};
use crate::server::{Ability, LocalClient, Obstacle};
use axum::http::Method;
use axum::http::header::AUTHORIZATION;
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    /// The process responds.
    Live,
    /// This peer reaches a majority of every partition's owners, which both reads and writes need.
    Ready,
    /// A majority of every partition's owners would remain without this peer.
    Maintenance,
}

impl Probe {
    /// `None` for a signed request, so that a bucket named `minio` keeps all its objects.
    pub fn of(request: &Request) -> Option<Probe> {
        let route = request.uri.path().strip_prefix("/minio/health/")?;
        let is_read = matches!(request.method, Method::GET | Method::HEAD);
        if !is_read || request.is_virtual || request.headers.contains_key(AUTHORIZATION) {
            return None;
        }

        match (route, request.uri.query().unwrap_or_default()) {
            ("live", "") => Some(Probe::Live),
            ("ready" | "cluster" | "cluster/read", "" | "maintenance=false") => Some(Probe::Ready),
            ("cluster" | "cluster/read", "maintenance=true") => Some(Probe::Maintenance),
            _ => None,
        }
    }

    pub async fn answer(self, client: &LocalClient) -> Answer {
        if self != Probe::Live {
            self.check_majorities(client).await?;
        }

        let mut response = empty();
        set_header(&mut response, "cache-control", "no-store");
        Ok(response)
    }

    async fn check_majorities(self, client: &LocalClient) -> Result<(), Error> {
        let not_ready = |obstacle: Obstacle| Code::ServiceUnavailable.because(format!("the peer {obstacle}"));
        let readiness = client.readiness().await.map_err(not_ready)?;
        readiness.can(Ability::ServeS3).map_err(not_ready)?;

        if self == Probe::Maintenance {
            let survey = client.survey().await.ok_or_else(|| not_ready(Obstacle::Stopping))?;
            let weak = survey.readiness.values().filter(|other| other.can_replace(Some(&readiness)).is_err());
            let lost = BTreeSet::from_iter(weak.chain([&readiness]).map(|peer| peer.member()));
            if readiness.without(&lost).can(Ability::ServeS3).is_err() {
                return Err(Code::PreconditionFailed.because("without this peer, some partitions would have no majority of owners"));
            }
        }
        Ok(())
    }
}

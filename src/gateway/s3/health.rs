//! MinIO's health routes, which `mc ready` and the probes of existing deployments request.

use super::request::Request;
use super::response::{Answer, empty, set_header};
use crate::gateway::readiness::{NotReady, Reach};
use crate::message::Quorum;
use crate::ops::s3::{Code, Error};
use crate::server::LocalClient;
use axum::http::Method;
use axum::http::header::AUTHORIZATION;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    /// The process responds.
    Live,
    /// This peer reaches a majority of every partition's owners, which both reads and writes need.
    Ready,
    /// Those majorities would remain without this peer.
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
        let not_ready = |reason: NotReady| Code::ServiceUnavailable.because(reason.to_string());
        let mut reach = Reach::check(client).await.map_err(not_ready)?;

        // Every S3 request is a conditional operation, which an owner with a wrong clock refuses.
        reach.members.retain(|member| !reach.skewed.contains(member));
        if reach.partitions_without(Quorum::Default) > 0 {
            return Err(
                Code::ServiceUnavailable.because("some partitions have no majority of reachable owners with correct clocks")
            );
        }

        if self == Probe::Maintenance {
            let report = client.ring_report().await.ok_or_else(|| not_ready(NotReady::Stopping))?;
            reach.members.remove(&report.me.member);
            if reach.partitions_without(Quorum::Default) > 0 {
                return Err(Code::PreconditionFailed.because("without this peer, some partitions would have no majority of owners"));
            }
        }
        Ok(())
    }
}

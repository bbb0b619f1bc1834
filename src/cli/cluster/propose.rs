//! Plans a command against the live cluster, and commits it.

use super::intent::Intent;
use super::plan::Plan;
use super::refused;
use super::survey::{Survey, unexpected_reply};
use crate::cli::Exit;
use crate::client::{Admin, ClientError, Connector};
use crate::membership::{AdminReply, AdminRequest, Consent};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long running members get to link, as they must after `henge form` or a restart.
const LINK_DEADLINE: Duration = Duration::from_secs(5);
/// How long to keep proposing while other proposals get in the way.
const CONFLICT_DEADLINE: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Plans without changing anything. `None` if the cluster is already as requested.
pub(super) async fn prepare(
    intent: &Intent,
    consent: Consent,
    contacts: &[String],
    connector: &Connector,
) -> Result<Option<Plan>, Exit> {
    let deadline = Instant::now() + LINK_DEADLINE;
    let mut survey = Survey::take(contacts, connector).await?;
    while survey.down().iter().any(|member| survey.reports.contains_key(member)) && Instant::now() < deadline {
        sleep(RETRY_INTERVAL).await;
        survey = Survey::take(&[contacts, &survey.contacts()].concat(), connector).await?;
    }

    let joiners = intent.joiners(survey.config().protocol, connector).await?;
    intent.command(&survey, &joiners)?.map(|command| Plan::new(&survey, &joiners, command, consent)).transpose()
}

/// Commits a plan and returns it. Every phase of a running change has a new epoch, so an outdated plan is renewed as long as its
/// effect stays the same.
pub(super) async fn propose(mut plan: Plan, intent: &Intent, connector: &Connector) -> Result<Plan, Exit> {
    let unknown = |reason: String| {
        Exit::new(Exit::UNAVAILABLE, format!("the change may or may not have started: {reason}; check `henge cluster status`"))
    };

    let deadline = Instant::now() + CONFLICT_DEADLINE;
    while Instant::now() < deadline {
        let reply = match Admin::connect_with(&plan.contacts[0], connector).await {
            Ok(admin) => admin.request(AdminRequest::Propose(plan.proposal.clone())).await,
            Err(error @ ClientError::Unreachable { .. }) => Err(error),
            Err(error) => return Err(error.into()),
        };

        match reply {
            Ok(AdminReply::Committed(_)) => return Ok(plan),
            // If the contact has stopped, nothing was proposed, and the renewed plan has another contact.
            Ok(AdminReply::Conflict) | Err(ClientError::Unreachable { .. }) => sleep(RETRY_INTERVAL).await,
            Ok(AdminReply::Refused(reason)) => return Err(refused(reason)),
            Ok(AdminReply::Unknown(reason)) => return Err(unknown(reason)),
            Ok(other) => return Err(unexpected_reply(&plan.contacts[0], other)),
            Err(error) => return Err(unknown(error.to_string())),
        }

        let renewed = prepare(intent, plan.proposal.consent, &plan.contacts, connector).await?;
        plan = renewed
            .filter(|renewed| renewed.is_covered_by(&plan))
            .ok_or_else(|| refused("the cluster has changed since this plan was made, so it was dropped; run the command again"))?;
    }
    Err(Exit::new(Exit::UNAVAILABLE, "another change is being proposed, so this one was not started; try again"))
}

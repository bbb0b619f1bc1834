//! `henge serve --join`: a peer proposes its own admission.

use super::intent::Intent;
use super::propose::{prepare, propose};
use super::survey::{Survey, inspect};
use crate::base::backoff::Backoff;
use crate::cli::Exit;
use crate::client::Connector;
use crate::membership::Consent;
use tokio::time::sleep;

const BACKOFF: Backoff = Backoff::from_millis(200, 3_000);

/// Returns once the peer that advertises `me` is in a cluster. Every failure is retried, since a seed may yet start and an operator
/// may yet remove the member that has this peer's name.
pub(in crate::cli) async fn run(me: String, seeds: Vec<String>, connector: Connector) {
    let mut last_reason = None;
    for pauses in 0.. {
        match attempt(&me, &seeds, &connector).await {
            Ok(true) => return,
            Err(Exit { message, .. }) if message != last_reason => {
                tracing::warn!(reason = message.as_deref(), "cannot join yet; retrying");
                last_reason = message;
            }
            _ => {}
        }

        // The jitter separates peers that were started together.
        let pause = BACKOFF.pause(pauses).mul_f64(rand::random_range(0.5..1.0));
        sleep(pause).await;
    }
}

/// True if the peer is in a cluster.
async fn attempt(me: &str, seeds: &[String], connector: &Connector) -> Result<bool, Exit> {
    // A joiner that the members cannot dial would block all other changes.
    let report = inspect(me, connector).await.map_err(|Exit { code, message }| {
        Exit::new(code, format!("this peer does not respond at its --advertise address: {}", message.unwrap_or_default()))
    })?;
    if report.ring.is_some() {
        return Ok(true);
    }

    let survey = Survey::take(seeds, connector).await?;
    if survey.config().is_participant(report.me.member) {
        return Ok(false);
    }
    if survey.config().phase().is_some() {
        return Err(Exit::new(Exit::UNAVAILABLE, "another ring change is running"));
    }

    let intent = Intent::Join(vec![me.to_string()]);
    if let Some(plan) = prepare(&intent, Consent::default(), &survey.contacts(), connector).await? {
        let plan = propose(plan, &intent, connector).await?;
        tracing::info!(through = %plan.contacts[0], bytes = plan.total(|transfer| transfer.bytes), "the cluster has accepted this peer");
        for warning in &plan.warnings {
            tracing::warn!("{warning}");
        }
    }
    Ok(false)
}

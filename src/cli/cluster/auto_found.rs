//! `henge serve --found` with the addresses of other peers: forms a cluster only if those have none.
//!
//! The option tends to stay in a file. A founder that has lost its data directory then starts just as it did the first time, and
//! only the other peers can tell the difference.

use super::survey::inspect;
use crate::cli::Exit;
use crate::cli::form::form;
use crate::client::Connector;
use crate::limits::{PARTITIONS_DEFAULT, REPLICAS_DEFAULT};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// How long a silent peer counts as one that may be in a cluster. At a first start, it may itself be waiting for the founder.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The answer from one address. The later variants take precedence.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Answer {
    NoCluster,
    Silence(String),
    /// A peer with other credentials, which may well be in a cluster.
    Refusal(String),
    Member(String),
}

#[derive(PartialEq, Eq, Debug)]
enum Decision {
    Found,
    Wait(String),
    /// The peer at this address is in a cluster.
    Never(String),
}

/// Returns once the peer that advertises `me` is in a cluster, or one of `others` is.
pub(in crate::cli) async fn run(me: &str, others: &[String], connector: &Connector) {
    let started = Instant::now();
    let mut last_reason = None;
    while let Err(Exit { message, .. }) = attempt(me, others, started.elapsed(), connector).await {
        if message != last_reason {
            tracing::warn!(reason = message.as_deref(), "not forming a cluster yet; retrying");
            last_reason = message;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn attempt(me: &str, others: &[String], waited: Duration, connector: &Connector) -> Result<(), Exit> {
    if inspect(me, connector).await?.ring.is_some() {
        return Ok(());
    }

    let answers: JoinSet<Answer> = others.iter().map(|address| ask(address.clone(), connector.clone())).collect();
    match decide(answers.join_all().await, waited) {
        Decision::Wait(reason) => return Err(Exit::new(Exit::UNAVAILABLE, reason)),
        Decision::Never(address) => tracing::warn!(%address, "ignoring --found: another peer is already in a cluster"),
        Decision::Found => {
            form(&[me.to_string()], REPLICAS_DEFAULT, PARTITIONS_DEFAULT, connector.clone()).await?;
            tracing::info!("formed a new cluster");
        }
    }
    Ok(())
}

async fn ask(address: String, connector: Connector) -> Answer {
    match inspect(&address, &connector).await {
        Ok(report) if report.ring.is_some() => Answer::Member(address),
        Ok(_) => Answer::NoCluster,
        Err(Exit { code: Exit::UNAVAILABLE, .. }) => Answer::Silence(address),
        Err(Exit { message, .. }) => Answer::Refusal(message.unwrap_or(address)),
    }
}

fn decide(answers: Vec<Answer>, waited: Duration) -> Decision {
    match answers.into_iter().max() {
        Some(Answer::Member(address)) => Decision::Never(address),
        Some(Answer::Refusal(reason)) => Decision::Wait(reason),
        Some(Answer::Silence(address)) if waited < SILENCE_MAX => Decision::Wait(format!(
            "{address} does not respond, and may be in a cluster; waiting up to {} s",
            SILENCE_MAX.as_secs()
        )),
        Some(Answer::Silence(_) | Answer::NoCluster) | None => Decision::Found,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_silence_is_waited_out() {
        let silence = Answer::Silence("a:1".into());
        let just_before = SILENCE_MAX - Duration::from_millis(1);
        assert_eq!(decide(vec![Answer::NoCluster], Duration::ZERO), Decision::Found);
        assert!(matches!(decide(vec![silence.clone(), Answer::NoCluster], just_before), Decision::Wait(_)));
        assert_eq!(decide(vec![silence.clone(), Answer::NoCluster], SILENCE_MAX), Decision::Found);

        let refusal = Answer::Refusal("wrong secret".into());
        assert_eq!(decide(vec![refusal.clone(), silence.clone()], Duration::MAX), Decision::Wait("wrong secret".into()));
        assert_eq!(decide(vec![silence, Answer::Member("b:1".into()), refusal], Duration::MAX), Decision::Never("b:1".into()));
    }
}

//! An operator, who runs `henge cluster` at one peer and watches the change there.

use crate::chaos::nemesis::injector::Injector;
use crate::chaos::program::Program;
use crate::chaos::wait_until;
use henge::client::Options;
use henge::unstable::client::Admin;
use henge::unstable::membership::{AdminReply, AdminRequest, Phase, RingConfig, RingReport};
use std::process::Stdio;

/// The exit code of a command that may still take effect.
const EXIT_UNAVAILABLE: i32 = 3;

pub(super) struct Operator {
    program: Program,
    address: String,
}

/// The result of a command, with its error message.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Committed,
    Refused(String),
    Unknown(String),
}

impl Outcome {
    /// True if the operator was told the truth.
    pub fn agrees_with(&self, took_effect: bool) -> bool {
        matches!((self, took_effect), (Outcome::Committed, true) | (Outcome::Refused(_), false) | (Outcome::Unknown(_), _))
    }
}

impl Operator {
    pub fn at(injector: &Injector<'_>, peer: usize) -> Operator {
        Operator { program: injector.program.clone(), address: injector.cluster.client_address(peer).to_string() }
    }

    /// Runs `henge cluster` with these space-separated arguments.
    pub async fn attempt(&self, arguments: &str) -> Result<Outcome, String> {
        let mut command = self.program.command();
        command.args(["--peer", &self.address, "cluster"]).args(arguments.split(' ')).arg("--yes").stdin(Stdio::null());
        // The proxies run on this thread.
        let output = tokio::task::spawn_blocking(move || command.output()).await.map_err(|error| error.to_string())?;
        let output = output.map_err(|error| format!("cannot start henge cluster: {error}"))?;
        let message = String::from_utf8_lossy(&output.stderr).trim().to_string();
        Ok(match output.status.code() {
            Some(0) => Outcome::Committed,
            Some(EXIT_UNAVAILABLE) => Outcome::Unknown(message),
            _ => Outcome::Refused(message),
        })
    }

    /// Like `attempt`, for a command that must succeed.
    pub async fn commit(&self, arguments: &str) -> Result<(), String> {
        match self.attempt(arguments).await? {
            Outcome::Committed => Ok(()),
            outcome => Err(format!("henge cluster {arguments}: {outcome:?}")),
        }
    }

    /// Waits until the change has reached `phase` or has ended.
    pub async fn wait_for_phase(&self, phase: Phase) -> Result<RingConfig, String> {
        self.wait_for(&format!("phase {}", phase.name()), |config, _| config.phase().is_none_or(|now| now >= phase)).await
    }

    pub async fn wait_for_end(&self) -> Result<RingConfig, String> {
        self.wait_for("the end of the change", |config, _| config.phase().is_none()).await
    }

    pub async fn wait_until_down(&self, name: &str) -> Result<RingConfig, String> {
        let condition = format!("{name} to be reported as down");
        self.wait_for(&condition, |_, report| !report.members.iter().any(|view| view.member.name == name && view.is_live)).await
    }

    pub async fn config(&self) -> Result<RingConfig, String> {
        self.wait_for("the ring configuration", |_, _| true).await
    }

    async fn wait_for(&self, condition: &str, is_met: impl Fn(&RingConfig, &RingReport) -> bool) -> Result<RingConfig, String> {
        let mut last = "no response".to_string();
        let result = wait_until(condition, async || {
            let admin = Admin::connect(&self.address, &Options::default()).await.ok()?;
            let Ok(AdminReply::Report(report)) = admin.request(AdminRequest::Inspect).await else { return None };
            let config = &report.ring.as_ref()?.config;
            let awaited: Vec<_> =
                report.members.iter().filter(|view| view.is_awaited).map(|view| (&view.member.name, view.progress)).collect();
            last =
                format!("{} is in epoch {}, phase {:?}, and waits for {awaited:?}", report.me.name, config.epoch, config.phase());
            is_met(config, &report).then(|| config.clone())
        })
        .await;
        result.map_err(|error| format!("{error}; {last}"))
    }
}

//! The features through the command, with a new process for each run.

use crate::{Feature, Interface, Result, Target};

pub struct Command<'a> {
    pub program: &'a str,
    pub peer: &'a str,
}

impl Interface for Command<'_> {
    const NAME: &str = "Command";

    fn supports(&self, feature: Feature) -> bool {
        feature != Feature::Transact
    }

    async fn run(&mut self, feature: Feature, Target { prefix, key, json }: &Target<'_>) -> Result<usize> {
        let field = |name: &str| format!("{key}.{name}");
        let arguments: &[&str] = match feature {
            Feature::Get => &["get", key],
            Feature::GetField => &["query", &field("status")],
            Feature::Scan => &["scan", prefix, "--values"],
            Feature::Query => &["scan", prefix, "--values", "--where", "group=3"],
            Feature::Feed => &["watch", prefix, "--once"],
            Feature::Put => &["put", key, json],
            Feature::Patch => &["patch", &field("owner"), "ada"],
            Feature::Update => &["patch", &field("owner"), "bob", "--if", r#"status="open""#, "--return"],
            Feature::Append => &["patch", &field("notes"), "seen", "--append"],
            Feature::Increment => &["incr", &field("views")],
            Feature::Transact => return Err("the command has no transactions".into()),
            Feature::Delete => &["del", key],
        };

        let output = std::process::Command::new(self.program).args(["--peer", self.peer]).args(arguments).output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
        let is_listing = feature.listed_documents() > 0;
        Ok(if is_listing { str::from_utf8(&output.stdout)?.lines().filter(|line| line.contains(prefix)).count() } else { 0 })
    }
}

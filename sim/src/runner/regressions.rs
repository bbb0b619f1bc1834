//! The regression seeds in `sim/regressions.txt`.

use super::batch::replay_line;
use super::case::Case;
use crate::plan::EnvBug;
use crate::plan::schedule::{OccurrenceList, Selection};

const LINES: &str = include_str!("../../regressions.txt");

/// One entry of the file.
#[derive(Clone, Debug)]
pub struct Regression {
    /// The case to run.
    pub case: Case,
    /// A description of the original failure.
    pub description: String,
}

/// Parses all entries.
///
/// # Panics
/// If a line is malformed. The file is compiled in, so that is a bug.
pub fn all() -> Vec<Regression> {
    let lines = LINES.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
    lines.map(|line| read(line).unwrap_or_else(|error| panic!("regressions.txt: {error}: {line}"))).collect()
}

/// `SEED --features LIST [--only LIST] [--without LIST] # words`, as [`line()`] writes it.
fn read(line: &str) -> Result<Regression, String> {
    let (case, description) = line.split_once('#').ok_or("missing `# description`")?;
    let mut parts = case.split_whitespace();
    let seed = parts.next().and_then(|seed| seed.parse().ok()).ok_or("expected a seed")?;

    let mut features = None;
    let mut selection = Selection::default();
    while let Some(option) = parts.next() {
        let list = parts.next().ok_or("missing list after an option")?;
        match option {
            "--features" => features = Some(list.parse()?),
            "--only" => selection.only = Some(list.parse::<OccurrenceList>()?.0),
            "--without" => selection.without = list.parse::<OccurrenceList>()?.0,
            _ => return Err(format!("unknown option {option}")),
        }
    }

    // Otherwise a new feature would change the run.
    let features = features.ok_or("missing --features")?;
    Ok(Regression { case: Case { seed, env_bug: EnvBug::None, features, selection }, description: description.trim().to_string() })
}

/// Formats a case as a line of the file.
pub fn line(case: &Case, description: &str) -> String {
    format!("{} # {}", case.arguments(), description.replace('\n', " "))
}

impl Regression {
    /// The message reported when this case fails again.
    pub fn failure_message(&self, violation: &str) -> String {
        format!("{violation}; replay it with: {} (original failure: {})", replay_line(&self.case), self.description)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_round_trips() {
        let text = "12 --features ring,s3 --only crash:3,loss:1-2 --without client:1 # a write was lost";
        let regression = read(text).expect("the line parses");
        assert_eq!(line(&regression.case, &regression.description), text);
        for wrong in ["12", "12 # y", "x # y", "12 --only # y", "12 --loud none # y"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn regressions_file_parses() {
        assert!(!all().is_empty());
    }
}

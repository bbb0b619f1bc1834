//! Suggests a command for the name that other stores give it. By spelling alone, `import` would suggest its opposite, `export`.

use super::Cli;
use clap::CommandFactory;
use clap::error::{ContextKind, ContextValue};
use std::ffi::OsString;

/// Commands, with their other names.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("backup", &["dump", "save", "snapshot"]),
    ("del", &["delete", "remove", "rm"]),
    ("export", &["dump"]),
    ("load", &["import", "ingest"]),
    ("put", &["insert", "set", "write"]),
    ("scan", &["keys", "list", "ls"]),
    ("watch", &["changes", "follow", "tail"]),
];

/// Replaces clap's tip, if it has failed on `arguments` because they begin with another name of a command.
pub(super) fn suggest(error: &mut clap::Error, arguments: impl IntoIterator<Item = OsString>) {
    // A word after a command, as in `token delete`, is no such name.
    let Ok(matches) = Cli::command().allow_external_subcommands(true).try_get_matches_from(arguments) else { return };
    let word = matches.subcommand_name().unwrap_or_default().to_ascii_lowercase();

    let commands = SYNONYMS.iter().filter(|(_, names)| names.contains(&&*word));
    let commands = Vec::from_iter(commands.map(|(command, _)| command.to_string()));
    if !commands.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(commands));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(line: &str) -> String {
        let arguments = || line.split(' ').map(OsString::from);
        let mut error = Cli::command().try_get_matches_from(arguments()).unwrap_err();
        suggest(&mut error, arguments());
        error.to_string()
    }

    #[test]
    fn every_synonym_suggests_a_command_that_exists() {
        for (command, names) in SYNONYMS {
            assert!(Cli::command().find_subcommand(command).is_some(), "{command}");
            for name in *names {
                let message = message(&format!("henge --peer a:1 {name} --key id file"));
                assert!(message.contains(&format!("'{command}'")), "{message}");
            }
        }
    }

    #[test]
    fn other_mistakes_keep_their_tips() {
        assert!(message("henge exprot").contains("'export'"));
        assert!(!message("henge token delete app").contains("'del'"));
    }
}

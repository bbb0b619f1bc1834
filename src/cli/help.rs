//! Prints clap's help, wrapped to the output width, and its usage errors.

use super::layout::{WIDTH, wrap};
use super::{output, passwords};
use crate::wire::needs_escape;
use clap::builder::StyledStr;
use clap::error::{ContextValue, ErrorKind};

/// Prints a usage error, or the help or version text that clap returns as an error. Ignores a closed pipe.
pub(super) fn print(error: &clap::Error) {
    let text = error.render().to_string();
    let safe_text = passwords::hide(text.clone());
    match error.kind() {
        // Printing through clap strips the styles unless the terminal supports them.
        ErrorKind::DisplayHelp => drop(clap::Command::new("henge").override_help(wrapped(&error.render())).print_help()),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => output::eprint_lines(wrapped(&error.render())),
        // clap would pass an argument's control characters to the terminal along with its own styles.
        _ if quotes_control_characters(error) || safe_text != text => {
            output::eprint_line(safe_text.replace("\n\n", "; ").trim_end())
        }
        _ => drop(error.print()),
    }
}

fn quotes_control_characters(error: &clap::Error) -> bool {
    error.context().any(|(_, value)| matches!(value, ContextValue::String(text) if text.contains(needs_escape)))
}

fn wrapped(help: &StyledStr) -> StyledStr {
    let plain = help.to_string();
    let styled = help.ansi().to_string();
    let lines = plain.lines().zip(styled.lines()).map(|(plain, styled)| {
        if plain.chars().count() <= WIDTH {
            return styled.to_string();
        }

        // A description follows an indent or a padded option name, in the left half of the line.
        let column = plain[..plain.floor_char_boundary(WIDTH / 2)].rfind("  ").map_or(0, |gap| gap + 2);
        let (name, description) = plain.split_at(column);
        format!("{}{}", styled.strip_suffix(description).unwrap_or(name), wrap(description, column))
    });
    lines.collect::<Vec<_>>().join("\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::CommandFactory;

    fn help(line: &str) -> StyledStr {
        let error = Cli::command().try_get_matches_from(line.split_whitespace()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line}");
        error.render()
    }

    #[test]
    fn all_help_fits_the_width_and_loses_nothing() {
        let cli = Cli::command();
        for command in
            cli.get_subcommands().map(clap::Command::get_name).chain(["", "config check", "cluster set", "cluster recover"])
        {
            for flag in ["-h", "--help"] {
                let help = help(&format!("henge {command} {flag}"));
                let text = wrapped(&help).to_string();
                assert!(text.lines().all(|line| line.chars().count() <= WIDTH), "{text}");
                assert_eq!(text.replace([' ', '\n'], ""), help.to_string().replace([' ', '\n'], ""));
            }
        }
    }

    #[test]
    fn options_are_listed_under_their_group() {
        for (command, heading, flag) in [
            ("serve", "Storage:", "--sync"),
            ("up", "Network:", "--base-port"),
            ("put", "Request:", "--strict"),
            ("bench", "Workload:", "--mix"),
            ("status", "Global options:", "--peer"),
        ] {
            let text = help(&format!("henge {command} -h")).to_string();
            assert!(text.split("\n\n").any(|group| group.starts_with(heading) && group.contains(flag)), "{text}");
        }
    }
}

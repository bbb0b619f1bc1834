//! `henge shell`: an interactive shell that reuses one client.

mod lexer;

use super::layout::plural;
use super::{Exit, GlobalArgs, del, expire, get, help, incr, output, patch, put, query, scan, status, tilde, why};
use crate::client::Client;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use rustyline::DefaultEditor;
use rustyline::error::ReadlineError;
use std::io::{BufRead, IsTerminal};
use std::path::PathBuf;

/// The flags of `henge shell`.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {}

/// A shell command line.
#[derive(Parser)]
#[command(
    no_binary_name = true,
    disable_help_flag = true,
    disable_version_flag = true,
    name = "",
    override_usage = "COMMAND …",
    help_template = "{subcommands}\n\nHELP COMMAND shows details. Quote arguments that contain spaces; JSON needs no quotes:\n  PUT ada {\"name\": \"Ada\", \"born\": 1815}\n  QUERY ada.name\n"
)]
struct ShellLine {
    /// Print one JSON object per line
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: ShellCommand,
}

/// The commands of the shell.
#[derive(Subcommand)]
#[command(disable_help_subcommand = false)]
enum ShellCommand {
    /// Write a value: JSON becomes a document, other text a string
    Put(put::Args),
    /// Read a value
    Get(get::Args),
    /// Read a document path
    Query(query::Args),
    /// Explain a read: each replica's versions and how they resolve
    Why(why::Args),
    /// Update part of a document
    Patch(patch::Args),
    /// Delete a key or a document path
    #[command(alias = "del")]
    Delete(del::Args),
    /// Increment a counter and print its value
    Incr(incr::Args),
    /// Set or clear a key's TTL
    Expire(expire::Args),
    /// List keys by prefix, in order
    Scan(scan::Args),
    /// Show the status of every member
    Status(status::Args),
    /// Exit the shell
    #[command(alias = "quit")]
    Exit,
}

/// How a line ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Blank,
    Succeeded,
    /// As a command of its own, it would have had an exit code other than 0.
    Failed,
    Exit,
}

/// The effects of a script's commands so far.
#[derive(Default)]
struct Summary {
    succeeded: u64,
    failed: u64,
    first_failed_line: Option<u64>,
}

/// Connects and runs commands until `exit` or the end of input.
pub async fn run(_: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let client = global.connect().await?;
    if std::io::stdin().is_terminal() {
        run_interactive(&client, global.json).await
    } else {
        run_script(&client, global.json).await
    }
}

/// Runs piped commands without a prompt. Their failures do not set the exit code, on which scripts rely, so they are summed up.
async fn run_script(client: &Client, json: bool) -> Result<(), Exit> {
    let mut summary = Summary::default();
    let result = run_lines(client, json, &mut summary).await;

    if let Some(line) = summary.first_failed_line {
        let commands = plural(summary.succeeded + summary.failed, "command");
        output::eprint_line(format!("henge: {} of {commands} failed; the first is on line {line}", summary.failed));
    }
    result
}

async fn run_lines(client: &Client, json: bool, summary: &mut Summary) -> Result<(), Exit> {
    for (number, line) in (1..).zip(std::io::stdin().lock().lines()) {
        let line = line.map_err(|error| Exit::new(Exit::USAGE, format!("cannot read standard input at line {number}: {error}")))?;
        let line = line.trim_start_matches('\u{feff}');
        if line.trim_start().starts_with('#') {
            continue;
        }

        match execute(line, client, json).await? {
            Outcome::Blank => {}
            Outcome::Succeeded => summary.succeeded += 1,
            Outcome::Failed => {
                summary.failed += 1;
                summary.first_failed_line.get_or_insert(number);
            }
            Outcome::Exit => break,
        }
    }
    Ok(())
}

/// Runs interactively, with line editing and history.
async fn run_interactive(client: &Client, json: bool) -> Result<(), Exit> {
    let failed = |error: ReadlineError| Exit::new(Exit::USAGE, format!("cannot use this terminal: {error}"));
    let mut editor = DefaultEditor::new().map_err(failed)?;
    let history = history_file();
    if let Some(file) = &history {
        // The file does not exist on first use.
        let _ = editor.load_history(file);
    }

    output::eprint_line("Type HELP to list commands, and EXIT or Ctrl-D to quit.");
    loop {
        // Blocking the event loop is safe here: no request is in flight.
        match editor.readline("henge> ") {
            Ok(line) => {
                if !line.trim().is_empty() {
                    let _ = editor.add_history_entry(line.as_str());
                }
                if execute(&line, client, json).await? == Outcome::Exit {
                    break;
                }
            }
            Err(ReadlineError::Interrupted) => {}
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(failed(error)),
        }
    }

    if let Some(file) = &history
        && let Err(error) = editor.save_history(file)
    {
        output::eprint_line(format!("cannot save history to {}: {error}", file.display()));
    }
    Ok(())
}

/// Executes one line. Command errors are printed and do not end the shell. Fails only if standard output is closed.
async fn execute(line: &str, client: &Client, json: bool) -> Result<Outcome, Exit> {
    let mut argv = match lexer::split(line) {
        Ok(argv) => argv,
        Err(reason) => {
            output::eprint_line(format!("{reason}; nothing was done"));
            return Ok(Outcome::Failed);
        }
    };

    let Some(command) = argv.first_mut() else { return Ok(Outcome::Blank) };
    *command = command.to_lowercase();
    if command == "help"
        && let Some(topic) = argv.get_mut(1)
    {
        *topic = topic.to_lowercase();
    }

    let parsed = ShellLine::command().try_get_matches_from(&argv);
    let (line, matches) = match parsed.and_then(|matches| Ok((ShellLine::from_arg_matches(&matches)?, matches))) {
        Ok(parsed) => parsed,
        Err(error) => {
            help::print(&error);
            return Ok(if error.use_stderr() { Outcome::Failed } else { Outcome::Succeeded });
        }
    };

    let json = json || line.json;
    let result = match line.command {
        _ if let Err(exit) = tilde::check_arguments(&matches) => Err(exit),
        ShellCommand::Put(args) => put::run_with_client(args, client, json).await,
        ShellCommand::Get(args) => get::run_with_client(args, client, json).await,
        ShellCommand::Query(args) => query::run_with_client(args, client, json).await,
        ShellCommand::Why(args) => why::run_with_client(args, client, json).await,
        ShellCommand::Patch(args) => patch::run_with_client(args, client, json).await,
        ShellCommand::Delete(args) => del::run_with_client(args, client, json).await,
        ShellCommand::Incr(args) => incr::run_with_client(args, client, json).await,
        ShellCommand::Expire(args) => expire::run_with_client(args, client, json).await,
        ShellCommand::Scan(args) => scan::run_with_client(args, client, json).await,
        ShellCommand::Status(args) => status::run_with_client(args, client, json).await,
        ShellCommand::Exit => return Ok(Outcome::Exit),
    };

    match result {
        Err(Exit { code: 0, message: None }) => Err(Exit::silent(0)),
        Err(Exit { message: Some(message), .. }) => {
            output::eprint_line(message);
            Ok(Outcome::Failed)
        }
        Err(_) => Ok(Outcome::Failed),
        Ok(()) => Ok(Outcome::Succeeded),
    }
}

/// The history file in the user's XDG state directory.
fn history_file() -> Option<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = set("XDG_STATE_HOME").or_else(|| Some(set("HOME")?.join(".local/state")))?;
    let dir = state.join("henge");
    std::fs::create_dir_all(&dir).ok()?;
    Some(dir.join("shell-history"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_of_the_shell_is_known_to_its_parser() {
        for line in [
            "put k v",
            "get k",
            "query k.a",
            "patch k.a 1",
            "patch k --merge {}",
            "put k v --if-absent",
            "get k --linearizable --etag",
            "delete k",
            "del k.a",
            "scan",
            "status",
            "exit",
            "quit",
        ] {
            assert!(ShellLine::try_parse_from(lexer::split(line).unwrap()).is_ok(), "{line}");
        }
        assert!(ShellLine::try_parse_from(["frobnicate"]).is_err());
    }
}

//! `henge config`: shows the effective options and their sources, or validates a configuration file.

use super::layout::plural;
use super::options::{EffectiveOptions, PeerOptions, Source};
use super::serve::{exit_code, prepare};
use super::{Exit, GlobalArgs, output};
use crate::server;
use clap::ArgMatches;
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use std::path::{Path, PathBuf};

/// The flags of `henge config`: those of `serve`.
#[derive(clap::Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Args {
    #[command(flatten)]
    options: PeerOptions,
    /// TOML configuration file; flags and environment variables override it
    #[arg(long, env = "HENGE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Validate a file for `henge serve --config FILE` without changing anything
    Check {
        /// Configuration file
        file: PathBuf,
    },
}

/// Prints the effective options, or validates a file.
pub async fn run(args: Args, matches: &ArgMatches, global: &GlobalArgs) -> Result<(), Exit> {
    match args.command {
        Some(Command::Check { file }) => {
            check_file(&EffectiveOptions::resolve(args.options, global, matches, Some(&file))?, &file, global).await
        }
        None => show(
            &EffectiveOptions::resolve(args.options, global, matches, args.config.as_deref())?,
            args.config.as_deref(),
            global.json,
        ),
    }
}

fn show(effective: &EffectiveOptions, file: Option<&Path>, json: bool) -> Result<(), Exit> {
    let from = |name: &str, source: Source| match source {
        Source::Flag => format!("--{name}"),
        Source::Environment if name == "log" => "HENGE_LOG_FORMAT".to_string(),
        Source::Environment if name == "log-filter" => "HENGE_LOG".to_string(),
        Source::Environment => format!("HENGE_{}", name.replace('-', "_").to_uppercase()),
        Source::File => file.map_or_else(String::new, |file| file.display().to_string()),
        Source::Default => "default".to_string(),
    };

    let rows = effective.rows()?;
    if json {
        for (name, value, source) in rows {
            output::print_line(
                serde_json::json!({ "option": name, "value": value, "source": source.to_string(), "from": from(&name, source) }),
            )?;
        }
        return Ok(());
    }

    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED).set_header(["option", "value", "source"]);
    for (name, value, source) in rows {
        let from = from(&name, source);
        table.add_row([name, value.unwrap_or_else(|| "-".to_string()), from]);
    }
    output::print_line(table)?;
    Ok(())
}

/// Runs every check that is possible before startup: option names and values, referenced files, addresses and the data directory.
/// Environment variables apply, as they do to `serve`.
async fn check_file(effective: &EffectiveOptions, file: &Path, global: &GlobalArgs) -> Result<(), Exit> {
    let (config, gateways) = prepare(&effective.options)?;
    server::check(&config, &gateways)
        .await
        .map_err(|error| Exit::new(exit_code(&error), format!("configuration file {}: {error}", file.display())))?;

    let set = PeerOptions::from_file(file)?.count()?;
    if global.json {
        output::print_line(serde_json::json!({ "file": file.display().to_string(), "sound": true, "options": set }))?;
    } else {
        output::print_line(format!("{} is valid ({} set)", file.display(), plural(set, "option")))?;
    }
    Ok(())
}

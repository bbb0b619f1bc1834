//! `--dry-run`: says which port can take the keys and the commands of Redis, and how much memory it needs.

use super::connection::Connection;
use super::record::{serial_item, sharded_port_record};
use super::selection::Selection;
use super::served::{Calls, MissingCommands};
use super::snapshot::Sources;
use super::summary::{Findings, print_notes};
use super::{Batch, Exit, KeyName, Sink};
use crate::cli::layout::{plural, table};
use crate::cli::libraries::LibraryReport;
use crate::cli::output::{bytes_text, print_line};
use crate::cli::serial_capacity::advised_memory;
use crate::cli::size::format_size;
use crate::ops::redis::INDEX_BYTES_PER_KEY;
use crate::rdb::{Contents, Entry};
use crate::wire::escaped;
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The index of the sharded port takes this much more for a key with a TTL. Values are on disk.
const INDEX_EXPIRY_BYTES: usize = 11;

#[derive(Default)]
pub(super) struct Survey {
    selection: Selection,
    /// By the name of their type. Those that neither port knows are left out.
    types: BTreeMap<&'static str, Sizes>,
    expired: u64,
    sharded_port: Fit,
    serial_port: Fit,
    missing_commands: MissingCommands,
    libraries: LibraryReport,
    /// Why the function libraries as a whole do not fit the serial port.
    library_problem: Option<String>,
    /// The subjects that the report cannot cover, each with the reason.
    pub unchecked: BTreeSet<String>,
    /// `None` for a snapshot.
    pub follow: Option<FollowVerdict>,
}

/// How `--follow` would learn of changes.
#[derive(Serialize)]
pub(super) struct FollowVerdict {
    /// `None` if no way works with the server's current settings.
    pub way: Option<&'static str>,
    /// Whole sentences that name the way, or what to switch on.
    pub advice: String,
}

/// Keys of one type, as a serial database would hold them.
#[derive(Default, Serialize)]
struct Sizes {
    keys: u64,
    memory_bytes: u64,
    largest_bytes: u64,
    largest_key: String,
}

#[derive(Default)]
struct Fit {
    misfits: Findings,
    /// The memory needed by the keys that fit the port.
    memory_bytes: u64,
}

impl Sink for Survey {
    async fn take(&mut self, batch: Batch) -> Result<(), Exit> {
        let batch = self.selection.apply(batch);
        for mut entry in batch.entries {
            entry.remove_expired_fields(batch.source_ms);
            if entry.has_expired(batch.source_ms) {
                self.expired += 1;
            } else {
                self.add(entry);
            }
        }
        Ok(())
    }
}

impl Survey {
    pub fn new(selection: &Selection) -> Survey {
        Survey { selection: selection.clone(), ..Survey::default() }
    }

    /// Adds the commands that a server has served to those of earlier servers.
    pub async fn add_server(&mut self, connection: &mut Connection) -> Result<(), Exit> {
        self.missing_commands.add_server(connection, &mut self.unchecked).await
    }

    pub fn add_libraries(&mut self, sources: Sources) {
        match sources.and_then(|sources| LibraryReport::survey(&sources)) {
            Ok(report) => self.libraries = report,
            Err(reason) => self.library_problem = Some(format!("The serial port cannot take the Redis functions: {reason}.")),
        }
    }

    fn add(&mut self, entry: Entry) {
        let key = KeyName::of(&entry);
        match sharded_port_record(&entry) {
            Ok(record) => {
                let expiry_bytes = if entry.expiry_ms.is_some() { INDEX_EXPIRY_BYTES } else { 0 };
                self.sharded_port.memory_bytes += (INDEX_BYTES_PER_KEY + record.key.len() + expiry_bytes) as u64;
            }
            Err(reason) => self.sharded_port.misfits.add(&key, &reason),
        }

        if let Ok(Contents::Document(json)) = &entry.contents {
            self.types.entry("JSON").or_default().add(&key, json.len() as u64);
        }
        match serial_item(entry) {
            Ok((_, item)) => {
                let bytes = item.memory_bytes(&key.name) as u64;
                self.serial_port.memory_bytes += bytes;
                self.types.entry(item.value.type_name()).or_default().add(&key, bytes);
            }
            Err(reason) => self.serial_port.misfits.add(&key, &reason),
        }
    }

    pub fn report(&self, notes: &[String], is_json: bool) -> Result<(), Exit> {
        let commands = &self.missing_commands;
        if is_json {
            let mut serial_port = self.serial_port.json(&commands.serial_port);
            serial_port["peer_memory_bytes"] = json!(advised_memory(self.serial_port.memory_bytes));
            print_line(json!({
                "types": self.types,
                "expired": self.expired,
                "first_port": self.sharded_port.json(&commands.sharded_port),
                "serial_port": serial_port,
                "restricted_commands": commands.restricted,
                "administrative_commands": commands.administrative,
                "libraries": self.libraries,
                "library_problem": self.library_problem,
                "unchecked": self.unchecked,
                "follow": self.follow,
                "notes": notes,
            }))?;
        } else {
            print_notes(notes);
            self.print()?;
        }

        let fits_sharded_port = self.sharded_port.misfits.count() == 0 && commands.sharded_port.is_empty();
        let fits_serial_port = self.serial_port.misfits.count() == 0
            && commands.serial_port.is_empty()
            && self.libraries.rejected() == 0
            && self.library_problem.is_none();
        if !fits_sharded_port && !fits_serial_port {
            return Err(Exit::new(Exit::REFUSED, "neither port can take all keys and commands"));
        }
        Ok(())
    }

    fn print(&self) -> Result<(), Exit> {
        let mut types = table();
        types.set_header(["Type", "Keys", "Size in memory", "Largest", "Its key"]);
        for (name, sizes) in &self.types {
            let [total, largest] = [sizes.memory_bytes, sizes.largest_bytes].map(bytes_text);
            types.add_row([name, &*sizes.keys.to_string(), &total, &largest, &sizes.largest_key]);
        }
        print_line(types)?;

        if self.expired > 0 {
            print_line(format!("Already expired: {}.", plural(self.expired, "key")))?;
        }
        self.print_ports()?;
        self.libraries.print("valid, for the serial port only")?;
        if let Some(problem) = &self.library_problem {
            print_line(problem)?;
        }

        if let Some(verdict) = &self.follow {
            print_line(escaped(&verdict.advice))?;
        }
        if !self.unchecked.is_empty() {
            print_line("Not checked:")?;
        }
        self.unchecked.iter().try_for_each(|line| print_line(format!("  {}", escaped(line))))
    }

    fn print_ports(&self) -> Result<(), Exit> {
        let commands = &self.missing_commands;
        self.sharded_port.print("sharded port", "of --memory", &commands.sharded_port)?;
        print_commands("  It has these only within a {hash tag}, or with --resp-allow", &commands.restricted)?;

        let peer_memory = format_size(advised_memory(self.serial_port.memory_bytes));
        self.serial_port.print(
            "serial port",
            &format!("at each peer, and so a --memory of {peer_memory}"),
            &commands.serial_port,
        )?;

        let introduction = "Both ports lack these commands of administrators and tools, so check that no application needs them";
        print_commands(introduction, &commands.administrative)?;
        if commands.has_cluster_calls() {
            print_line("An application with a client for Redis Cluster has to change to a client for a single server.")?;
        }
        Ok(())
    }
}

impl Sizes {
    fn add(&mut self, key: &KeyName, bytes: u64) {
        self.keys += 1;
        self.memory_bytes += bytes;
        if bytes > self.largest_bytes {
            self.largest_bytes = bytes;
            self.largest_key = key.label();
        }
    }
}

impl Fit {
    fn json(&self, missing_commands: &Calls) -> serde_json::Value {
        json!({ "unsupported": self.misfits.json(), "memory_bytes": self.memory_bytes, "missing_commands": missing_commands })
    }

    fn print(&self, port: &str, memory_suffix: &str, missing_commands: &Calls) -> Result<(), Exit> {
        let memory = format!("about {} {memory_suffix}", bytes_text(self.memory_bytes));
        let misfits = self.misfits.tally();
        if misfits.count == 0 {
            print_line(format!("The {port} takes all keys. They need {memory}."))?;
        } else {
            print_line(format!("The {port} cannot take {}, and the others need {memory}:", plural(misfits.count, "key")))?;
        }

        let unlisted = (misfits.count > misfits.first.len() as u64).then_some("…");
        misfits.first.iter().map(String::as_str).chain(unlisted).try_for_each(|line| print_line(format!("  {}", escaped(line))))?;
        print_commands("  It lacks these commands, which the server has served", missing_commands)
    }
}

fn print_commands(introduction: &str, commands: &Calls) -> Result<(), Exit> {
    if commands.is_empty() {
        return Ok(());
    }
    let describe =
        |(name, calls): (&String, &u64)| format!("{} ({})", escaped(name.to_uppercase().replace('|', " ")), plural(*calls, "call"));
    print_line(format!("{introduction}: {}.", Vec::from_iter(commands.iter().map(describe)).join(", ")))
}

//! `load --dry-run`: says which port can take the keys of a Redis snapshot, and how much memory they need.

use super::super::layout::{plural, table};
use super::super::load_input::{entry_label, first_port_value};
use super::super::output::{bytes_text, print_line};
use super::Exit;
use super::snapshot::{self, Misfits};
use crate::rdb;
use crate::system::wall_ms;
use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::Read;

/// The index of the first port takes this much for a key besides its name, and more if it has a TTL. Values are on disk.
const INDEX_BYTES: u64 = 48;
const INDEX_EXPIRY_BYTES: u64 = 11;

#[derive(Default)]
struct Survey {
    /// By the name of their type. Those that no serial database can have are left out.
    types: BTreeMap<&'static str, Sizes>,
    expired: u64,
    first_port: Fit,
    serial_port: Fit,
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
    misfits: Misfits,
    /// That of the other keys.
    memory_bytes: u64,
}

pub(super) fn run(input: impl Read, progress: &ProgressBar, is_json: bool) -> Result<(), Exit> {
    let mut reader = snapshot::open(progress.wrap_read(input))?;
    let mut survey = Survey::default();
    let now_ms = wall_ms();

    while let Some(entry) = reader.read().map_err(|error| snapshot::unreadable(&error, "there is no report"))? {
        if entry.has_expired(now_ms) {
            survey.expired += 1;
        } else {
            survey.add(entry);
        }
    }
    progress.finish_and_clear();

    if is_json {
        let describe = |fit: &Fit| json!({ "unsupported": fit.misfits.json(), "memory_bytes": fit.memory_bytes });
        print_line(json!({
            "types": survey.types, "expired": survey.expired, "first_port": describe(&survey.first_port),
            "serial_port": describe(&survey.serial_port), "notes": snapshot::notes_json(&reader.notes),
        }))?;
    } else {
        snapshot::print_notes(&reader.notes);
        survey.print()?;
    }

    if [survey.first_port, survey.serial_port].iter().all(|fit| fit.misfits.0.count > 0) {
        return Err(Exit::new(Exit::REFUSED, "neither port can take all keys"));
    }
    Ok(())
}

impl Survey {
    fn add(&mut self, entry: rdb::Entry) {
        let label = entry_label(&entry);
        match first_port_value(&entry) {
            Ok((key, _)) => {
                let expiry_bytes = if entry.expiry_ms.is_some() { INDEX_EXPIRY_BYTES } else { 0 };
                self.first_port.memory_bytes += INDEX_BYTES + key.len() as u64 + expiry_bytes;
            }
            Err(misfit) => self.first_port.misfits.add(&label, &misfit.reason),
        }

        let Some(key) = snapshot::serial_key(entry, &mut self.serial_port.misfits) else { return };
        let bytes = key.item.memory_bytes(&key.name) as u64;
        self.serial_port.memory_bytes += bytes;

        let sizes = self.types.entry(key.item.value.type_name()).or_default();
        sizes.keys += 1;
        sizes.memory_bytes += bytes;
        if bytes > sizes.largest_bytes {
            sizes.largest_bytes = bytes;
            sizes.largest_key = label;
        }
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
        self.first_port.print("first port", "--memory")?;
        self.serial_port.print("serial port", "--serial-memory")
    }
}

impl Fit {
    fn print(&self, port: &str, flag: &str) -> Result<(), Exit> {
        let memory = format!("about {} of {flag}", bytes_text(self.memory_bytes));
        let Misfits(misfits) = &self.misfits;
        if misfits.count == 0 {
            return print_line(format!("The {port} takes all keys. They need {memory}."));
        }

        print_line(format!("The {port} cannot take {}, and the others need {memory}:", plural(misfits.count, "key")))?;
        let unlisted = (misfits.count > misfits.first.len() as u64).then_some("…");
        misfits.first.iter().map(String::as_str).chain(unlisted).try_for_each(|line| print_line(format!("  {line}")))
    }
}

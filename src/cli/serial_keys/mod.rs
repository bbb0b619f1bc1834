//! `henge get --serial` and `henge scan --serial`.

mod counts;
mod reader;

pub(super) use counts::{SerialCounts, hint};
pub(super) use reader::SerialReader;

use super::layout::plural;
use super::output_file::OutputFile;
use super::scan::{PATIENCE, one_line, push_column};
use super::{Exit, output, transfer};
use crate::client::Client;
use crate::gateway::json::{KeyJson, serial_key_json, serial_value_json};
use crate::message::browse::{Element, KeySearch, KeySummary};
use crate::message::{DatabaseId, Value};
use crate::wire::escaped;
use bytes::Bytes;
use serde_json::json;
use std::path::Path;

/// The flags of a read that apply only to sharded keys.
pub(super) const SHARDED_FLAGS: [&str; 6] = ["r", "strict", "context", "print_context", "lww", "deadline"];

/// A serial database, and the form in which its keys are printed.
pub(super) struct SerialKeys<'a> {
    pub client: &'a Client,
    pub database: DatabaseId,
    pub json: bool,
}

impl SerialKeys<'_> {
    pub async fn get(&self, name: Bytes, file: Option<&Path>) -> Result<(), Exit> {
        let Some((key, elements)) = SerialReader::new(self.client, self.database).value(name.clone()).await? else {
            return self.show_missing(&name);
        };

        if let Some(path) = file {
            transfer::check_written(path, OutputFile::save(path, &value_text(&key, &elements, Vec::extend_from_slice)))?;
        }
        if self.json {
            let mut line = self.key_json(&key, Some(&elements));
            line["found"] = true.into();
            return output::print_line(line);
        }

        match file {
            Some(_) => {}
            None if key.is_string() => output::print_value(&string_value(&elements))?,
            None => output::print(&value_text(&key, &elements, push_column))?,
        }
        output::eprint_if_terminal(description(&key));
        Ok(())
    }

    pub async fn scan(&self, prefix: Bytes, limit: u64, with_values: bool) -> Result<(), Exit> {
        let mut reader = SerialReader::new(self.client, self.database);
        let mut remaining = limit;
        let mut next = Some(0);

        while remaining > 0
            && let Some(cursor) = next
        {
            let (keys, end) = reader.keys(KeySearch { prefix: prefix.clone(), cursor, limit: remaining }).await?;
            reader.patience = PATIENCE;
            remaining = remaining.saturating_sub(keys.len() as u64);
            next = end;

            if !with_values {
                output::print(&Vec::from_iter(keys.iter().flat_map(|key| self.scan_line(key, None))))?;
                continue;
            }
            for listed in keys {
                // The key may have been deleted since it was listed.
                if let Some((key, elements)) = reader.value(listed.name).await? {
                    output::print(&self.scan_line(&key, Some(&elements)))?;
                }
            }
        }
        Ok(())
    }

    fn scan_line(&self, key: &KeySummary, elements: Option<&[Element]>) -> Vec<u8> {
        if self.json {
            return format!("{}\n", self.key_json(key, elements)).into_bytes();
        }

        let mut line = Vec::new();
        push_column(&mut line, &key.name);
        if let Some(elements) = elements {
            let text = if key.is_string() {
                one_line(&string_value(elements))
            } else {
                serial_value_json(key, elements).to_string().into_bytes()
            };
            line.push(b'\t');
            push_column(&mut line, &text);
        }
        line.push(b'\n');
        line
    }

    fn key_json(&self, key: &KeySummary, elements: Option<&[Element]>) -> serde_json::Value {
        let mut object = serial_key_json(key);
        object["db"] = self.database.index().into();
        if let Some(elements) = elements {
            object["value"] = serial_value_json(key, elements);
        }
        object
    }

    fn show_missing(&self, name: &[u8]) -> Result<(), Exit> {
        if self.json {
            output::print_line(json!({ "key": KeyJson::new(name), "db": self.database.index(), "found": false }))?;
            return Err(Exit::silent(Exit::NOT_FOUND));
        }
        Err(Exit::new(Exit::NOT_FOUND, format!("{} not found in serial database {}", escaped(name), self.database)))
    }
}

fn string_value(elements: &[Element]) -> Value {
    Value::Bytes(elements.iter().flatten().flatten().copied().collect())
}

/// A string as it is, or a line for each element with tabs between its strings.
fn value_text(key: &KeySummary, elements: &[Element], push: fn(&mut Vec<u8>, &[u8])) -> Vec<u8> {
    let mut text = Vec::new();
    for element in elements {
        for (index, string) in element.iter().enumerate() {
            if index > 0 {
                text.push(b'\t');
            }
            push(&mut text, string);
        }
        if !key.is_string() {
            text.push(b'\n');
        }
    }
    text
}

fn description(key: &KeySummary) -> String {
    let length = plural(key.length, if key.is_string() { "byte" } else { "element" });
    let ttl = key.ttl_ms.map(|ms| format!(", expires in {}", output::duration_text(ms))).unwrap_or_default();
    format!("({}, {length}{ttl})", key.type_name)
}

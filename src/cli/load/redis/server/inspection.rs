//! Tells whether a server is fit to be loaded, and what its user should know.

use super::super::connection::number_in;
use super::super::snapshot::Sources;
use super::super::{Exit, notifications};
use super::Server;
use crate::cli::redis_reply::Reply;
use crate::rdb::payload;
use std::collections::BTreeSet;

impl Server {
    /// Being level with a replica would say nothing about the writes that it has yet to get.
    pub fn require_master(&self) -> Result<(), Exit> {
        if self.continuity.is_replica() {
            return Err(Exit::new(Exit::REFUSED, "--follow needs the master, but the server is a replica, which may lag behind"));
        }
        Ok(())
    }

    /// Fails for a replica without its master, which may lack any number of keys.
    pub fn require_current(&self) -> Result<(), Exit> {
        if self.continuity.info.get("master_link_status").is_some_and(|status| status != "up") {
            let problem = "the server is a replica that has lost its master, or has yet to copy it, and so may lack keys";
            let advice = "Load from the master, or run BGSAVE at the replica and load that file";
            return Err(Exit::new(Exit::REFUSED, format!("{problem}. {advice}")));
        }
        Ok(())
    }

    /// The data and settings that a load leaves behind. Adds the subjects that the server withholds to `unchecked`.
    pub async fn notes(&mut self, unchecked: &mut BTreeSet<String>) -> Result<Vec<String>, Exit> {
        let mut notes = Vec::new();
        let mut refuses = |command: &str, subject: &str| {
            unchecked.insert(format!("{subject}, since the server refuses {command}"));
        };
        if self.selected_databases().len() < self.continuity.databases().len() {
            notes.push("the server has keys in other databases than the selected one, which are left out".into());
        }

        match self.link.run(async |connection| notifications::letters(connection).await).await?.as_deref() {
            None => refuses("CONFIG GET", "keyspace notifications"),
            Some("") => {}
            Some(letters) => notes.push(format!(
                "the server sends keyspace notifications; on the serial port, CONFIG SET notify-keyspace-events {letters}"
            )),
        }

        for (section, field, subject) in [
            ("memory", "used_memory", "the free memory for replies"),
            ("replication", "role", "whether it is a replica"),
            ("cluster", "cluster_enabled", "whether it is a node of a Redis Cluster"),
        ] {
            if !self.link.info(&[section]).await?.contains_key(field) {
                refuses(&format!("INFO {section}"), subject);
            }
        }
        Ok(notes)
    }

    /// The function libraries. A server that withholds them is believed if it says that it has none.
    pub async fn libraries(&mut self) -> Result<Sources, Exit> {
        let reply = self.link.try_call("FUNCTION DUMP").await?;
        if let Reply::Bytes(encoded) = &reply {
            return Ok(payload::decode_libraries(encoded).map_err(|reason| reason.to_string()));
        }

        // A server without functions neither counts them nor has a right for them.
        let lacks_right = matches!(&reply, Reply::Error(error) if error.starts_with("NOPERM"));
        let count = number_in(&self.link.info(&["memory"]).await?, "number_of_libraries");
        if !count.map_or(lacks_right, |count| count > 0) {
            return Ok(Ok(Vec::new()));
        }

        let refusal = self.link.refused("FUNCTION DUMP", &reply).message.unwrap_or_default();
        let remedy = if lacks_right { "give the user the right +function|dump" } else { "load a snapshot instead" };
        Ok(Err(format!("{refusal}; {remedy}, or copy only the keys with --match '*'")))
    }

    /// How the reading has gone.
    pub async fn final_notes(&mut self) -> Result<Vec<String>, Exit> {
        self.pipelines.notes(&mut self.link).await
    }
}

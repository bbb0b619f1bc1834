//! Finds the keys that henge has and the source lacks, after a pass over all keys of the source.
//!
//! Other loads and applications may share the cluster, so a comparison deletes only keys that the ledger attributes to this load.

use super::super::Exit;
use super::super::ledger::KeyState;
use super::{Destination, Port, key_in};
use crate::message::{DatabaseId, Failure};
use bytes::Bytes;

impl Destination {
    /// Reports the keys that only henge has. `select_missing` returns those of some names that a database of the source lacks.
    pub async fn find_extra_keys(
        &mut self,
        mut select_missing: impl AsyncFnMut(u64, Vec<Bytes>) -> Result<Vec<Bytes>, Exit>,
    ) -> Result<(), Exit> {
        if let Port::Serial(port) = &mut self.port {
            port.drop_copy();
        }

        let mut unlisted = Vec::new();
        for database in DatabaseId::all() {
            let Some(source) = self.lister.selection.source_of(database) else { continue };
            let mut listing = self.lister.list(database);
            while let Some(page) = listing.next_page().await {
                if page.as_ref().is_err_and(Failure::is_permission_denied) {
                    unlisted.push(database.to_string());
                    break;
                }

                let names = self.lister.without_buckets(database, &page?).await?;
                for name in select_missing(source, names).await? {
                    self.summary.mismatched.add(&key_in(database, name), "only henge has it");
                }
            }
        }

        if !unlisted.is_empty() {
            let databases = unlisted.join(", ");
            self.summary.note(format!(
                "keys that only henge has were not sought in the databases {databases}, which the token may not list"
            ));
        }
        Ok(())
    }

    /// Prepares for another copy of all keys, of which only those that have changed are written.
    pub fn begin_comparison(&mut self) {
        self.ledger.unconfirm_all();
        self.summary.forget_findings();
        self.has_found_changes = false;
    }

    /// True if the latest comparison has found a new key or a changed value. Expiries do not count, since they may be imprecise.
    pub fn has_found_changes(&self) -> bool {
        self.has_found_changes
    }

    /// Deletes or reports the keys that the load has written and the source no longer has. `select_missing` is as for
    /// [`Destination::find_extra_keys`], and must fail if the source has been flushed or restarted.
    pub async fn finish_comparison(
        &mut self,
        mut select_missing: impl AsyncFnMut(u64, Vec<Bytes>) -> Result<Vec<Bytes>, Exit>,
    ) -> Result<(), Exit> {
        self.summary.unconfirmed = 0;
        if self.ledger.unconfirmed() == 0 && !self.ledger.has_overflowed {
            return Ok(());
        }

        let lister = self.lister.clone();
        for (database, was_empty) in DatabaseId::all().zip(self.was_empty) {
            let (Some(source), Some(was_empty)) = (lister.selection.source_of(database), was_empty) else { continue };
            let mut listing = lister.list(database);
            while let Some(page) = listing.next_page().await {
                let mut names = page.inspect_err(|failure| self.report_unconfirmed(database, failure)).unwrap_or_default();
                names.retain(|name| match self.ledger.get(&key_in(database, name.clone())) {
                    Some(state) => matches!(state, KeyState::Unconfirmed(_)),
                    None => was_empty && self.ledger.has_overflowed,
                });
                if !names.is_empty() {
                    let missing = select_missing(source, names).await?;
                    self.remove_extra_keys(database, missing, was_empty).await?;
                }
            }
        }
        Ok(())
    }

    fn report_unconfirmed(&mut self, database: DatabaseId, failure: &Failure) {
        self.summary.unconfirmed = self.ledger.unconfirmed();
        self.summary.note(format!("a comparison could not seek deleted keys in database {database}: {failure}"));
    }

    async fn remove_extra_keys(&mut self, database: DatabaseId, names: Vec<Bytes>, was_empty: bool) -> Result<(), Failure> {
        let mut deletable = Vec::new();
        for key in names.into_iter().map(|name| key_in(database, name)) {
            if !was_empty {
                self.summary.mismatched.add(&key, "only henge has it; it was kept, since the selection was not empty at the start");
            } else if self.ledger.get(&key).is_none() {
                self.summary.mismatched.add(&key, "only henge has it; it was kept, since another client may have written it");
            } else {
                deletable.push(key);
            }
        }
        self.write(Vec::new(), deletable).await
    }
}

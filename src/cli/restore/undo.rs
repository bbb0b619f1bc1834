//! The steps of an undo after the keys that it puts back: it deletes the new keys, and reverts the serial databases and the libraries.

use super::tally::Tally;
use super::{Target, outcome_of_key, parts};
use crate::cli::directory::{Differences, SerialPart};
use crate::cli::key_filter::KeyFilter;
use crate::message::Failure;
use crate::ops::journal::KeyRestore;
use crate::serial::Dataset;
use bytes::Bytes;
use futures_util::{StreamExt, stream};

const DELETES_MAX: usize = 64;

impl Target {
    pub(super) async fn finish_undo(
        &self,
        differences: &Differences,
        filter: &KeyFilter,
        tally: &mut Tally,
    ) -> Result<(), Failure> {
        let Differences { created, earlier_serial: earlier, later_serial: later, .. } = differences;
        let deletes = created.iter().filter(|key| filter.contains(key)).map(async |key| (key, parts::delete(self, key).await));
        let mut deletes = stream::iter(deletes).buffer_unordered(DELETES_MAX);
        while let Some((key, deleted)) = deletes.next().await {
            outcome_of_key(deleted.map(Some))?.into_iter().for_each(|result| tally.add(key, result));
        }

        // Jobs may need their functions as soon as they exist.
        if *filter == KeyFilter::AllDatabases && earlier.libraries != later.libraries {
            let only_in =
                |a: &SerialPart, b: &SerialPart| Vec::from_iter(a.libraries.iter().filter(|it| !b.libraries.contains(it)).cloned());
            self.restore_libraries(&only_in(earlier, later), &only_in(later, earlier), tally).await?;
        }

        for database in filter.databases() {
            let [earlier, later] = [earlier, later].map(|part| part.selected_keys(database, filter));
            let mut reversals = self.reversals(&earlier, &later).peekable();
            if reversals.peek().is_some() {
                self.restore_serial(database, reversals, tally).await?;
            }
        }
        Ok(())
    }

    /// The keys that differ between two states.
    fn reversals(&self, earlier: &Dataset, later: &Dataset) -> impl Iterator<Item = KeyRestore> {
        let now_ms = self.clock.earliest_ms();
        let created = later.keys().iter().map(|(name, _)| name).filter(|name| earlier.get(name).is_none());
        let names = earlier.keys().iter().map(|(name, _)| name).chain(created);

        names.filter_map(move |name: Bytes| {
            let [item, expected] = [earlier, later].map(|dataset| dataset.get(&name).and_then(|item| item.at(now_ms)));
            (item != expected).then(|| KeyRestore { name, item, replaces: self.replaceable(expected) })
        })
    }
}

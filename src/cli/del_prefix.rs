//! `henge del --prefix`: counts the keys that have a prefix, asks, and deletes them.

use super::confirm::confirm;
use super::scan::PATIENCE;
use super::{Exit, output};
use crate::client::Client;
use crate::gateway::text::plural;
use crate::message::{DatabaseId, Failure};
use crate::ops::{PrefixDelete, Retry, Scan, Walk};
use serde_json::json;
use std::cell::Cell;
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The delete of one prefix.
pub(super) struct Deletion<'a> {
    pub client: &'a Client,
    pub database: DatabaseId,
    pub prefix: &'a str,
    /// The timeout of each request; 0 for the default.
    pub deadline_ms: u32,
    pub is_confirmed: bool,
    pub json: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Pass {
    Count,
    Delete,
}

#[derive(Default)]
struct Total {
    keys: usize,
    /// The keys of S3 buckets that were listed.
    skipped: usize,
    /// True if a page was repeated, whose first attempt may have deleted further keys.
    is_lower_bound: bool,
}

impl Deletion<'_> {
    pub async fn run(&self) -> Result<(), Exit> {
        let mut total = Total::default();
        if !self.is_confirmed {
            self.walk(Pass::Count, &mut total).await?;
            if total.keys == 0 {
                return self.report(&total);
            }
            output::eprint_line(format!("This deletes {}.", self.describe(&total)));
            confirm()?;
            total = Total::default();
        }

        match self.walk(Pass::Delete, &mut total).await {
            Ok(()) => self.report(&total),
            Err(failure) if total.keys == 0 => Err(failure.into()),
            Err(failure) => {
                output::eprint_line(format!("stopped after {}; run the command again for the rest", plural(total.keys, "key")));
                Err(failure.into())
            }
        }
    }

    async fn walk(&self, pass: Pass, total: &mut Total) -> Result<(), Failure> {
        let first = PrefixDelete::of(self.database, self.prefix.as_bytes())?.scan;
        let mut walk = Walk::of(Scan { deadline_ms: self.deadline_ms, ..first });
        let mut reported_at = Instant::now();

        let attempts = &Cell::new(0);
        let attempt = |scan| async move {
            attempts.update(|count| count + 1);
            let page = match pass {
                Pass::Count => PrefixDelete { scan }.preview(self.client).await?.1,
                Pass::Delete => PrefixDelete { scan }.page(self.client).await?,
            };
            Ok(((page.deleted, page.skipped), page.next))
        };

        while let Some((deleted, skipped)) = walk.step(self.client, attempt).await? {
            walk.retry = Retry::for_up_to(PATIENCE);
            total.is_lower_bound |= attempts.take() > 1 && pass == Pass::Delete;
            total.keys += deleted;
            total.skipped += skipped;

            if walk.rest.is_some() && reported_at.elapsed() >= PROGRESS_INTERVAL {
                reported_at = Instant::now();
                let verb = if pass == Pass::Count { "counted" } else { "deleted" };
                output::eprint_line(format!("{verb} {} so far", plural(total.keys, "key")));
            }
        }
        Ok(())
    }

    fn report(&self, total: &Total) -> Result<(), Exit> {
        if self.json {
            return output::print_line(json!({ "prefix": self.prefix, "deleted": total.keys, "skipped": total.skipped }));
        }
        let bound = if total.is_lower_bound { "at least " } else { "" };
        output::print_line(format!("deleted {bound}{}", self.describe(total)))
    }

    /// For example `3 keys with the prefix "user:" in database 1`.
    fn describe(&self, total: &Total) -> String {
        let mut text = plural(total.keys, "key");
        if !self.prefix.is_empty() {
            text += &format!(" with the prefix {:?}", self.prefix);
        }
        if !self.database.is_default() {
            text += &format!(" in database {}", self.database);
        }
        if total.skipped > 0 {
            text += ", but not those of S3 buckets";
        }
        text
    }
}

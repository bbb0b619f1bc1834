//! Tells whether clients still write to a source.

use super::Exit;
use super::backlog::Writes;
use super::connection::number_in;
use super::continuity::own_deletions;
use super::feed::Feed;
use super::server::Server;
use super::source::Source;

/// The counts of each server at the start of a period.
pub(super) struct Activity(Vec<Counts>);

struct Counts {
    writes: Writes,
    own_deletions: u64,
    expired_keys: u64,
    has_expiring_keys: bool,
    /// The time of the last snapshot, and the changes since. Expiries do not count.
    unsaved: Option<(u64, u64)>,
}

impl Activity {
    pub async fn watch(source: &mut Source) -> Result<Activity, Exit> {
        source.check().await?;
        Ok(Activity(source.servers.iter().map(Counts::of).collect()))
    }

    /// Returns true if the feeds are whole, and show no client's write to a selected key in the period.
    pub async fn is_quiet(&self, source: &mut Source) -> Result<bool, Exit> {
        let Activity(ends) = Activity::watch(source).await?;
        // A feed runs ahead of INFO, so only a later reply covers all of the server's own deletions in it.
        let Activity(later) = Activity::watch(source).await?;

        let is_quiet = self.0.iter().zip(ends).zip(later).all(|((start, end), later)| {
            // The server counts its own deletions of all keys together, so this is an upper bound for the selected ones.
            let mut own = later.own_deletions.saturating_sub(start.own_deletions);
            if !start.has_expiring_keys {
                own = own.saturating_sub(later.expired_keys.saturating_sub(start.expired_keys));
            }
            end.writes.by_clients == start.writes.by_clients && end.writes.by_either - start.writes.by_either <= own
        });
        Ok(is_quiet && !source.feeds().any(Feed::has_gap))
    }

    /// True if the servers themselves had counted no change of any key at their latest check, not even one without a notification.
    pub fn has_no_changes(&self, source: &Source) -> bool {
        self.0
            .iter()
            .zip(&source.servers)
            .all(|(start, server)| start.unsaved.is_some() && start.unsaved == Counts::of(server).unsaved)
    }
}

impl Counts {
    fn of(server: &Server) -> Counts {
        let info = &server.continuity.info;
        Counts {
            writes: server.feed.as_ref().map(Feed::writes).unwrap_or_default(),
            own_deletions: own_deletions(info),
            expired_keys: number_in(info, "expired_keys").unwrap_or(0),
            has_expiring_keys: server.continuity.has_expiring_keys(),
            unsaved: number_in(info, "rdb_last_save_time").zip(number_in(info, "rdb_changes_since_last_save")),
        }
    }
}

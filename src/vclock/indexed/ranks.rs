//! Queries the order of a large sorted set, which is indexed for the first query and then kept up to date.

use super::IndexedEntry;
use crate::vclock::sorted::{RankQuery, Ranked, Ranking, Score, Scored};
use crate::vclock::version::Version;
use crate::vclock::{Kind, Path, Selection, element_member, element_text};
use bytes::Bytes;

impl IndexedEntry {
    /// The result, and a sample that shows the key's expiry. `None` if finding it needs the whole entry.
    pub fn ranks(&mut self, query: &RankQuery) -> Option<(Ranked, Vec<Version>)> {
        let (sample, _) = self.select(&Selection::summary())?;
        // Any other type of value is reported from the whole entry.
        scored_members(&sample).next()?;

        if self.ranking.is_none() {
            let versions = Vec::from_iter(self.below(&Path::ROOT));
            self.ranking = Some(Ranking::new(scored_members(&versions).collect()));
        }

        let score_of = |name: &Bytes| Some(scored_members(&self.at(&Path::ROOT.push(&element_text(name)).ok()?)).next()?.score);
        Some((query.evaluate(self.ranking.as_ref()?, score_of), sample))
    }
}

/// The children of the root whose newest value is a score. `versions` are sorted, and have all of each path.
pub(super) fn scored_members(versions: &[Version]) -> impl Iterator<Item = Scored> {
    versions.chunk_by(|a, b| a.path == b.path).filter_map(|siblings| {
        let newest =
            siblings.iter().filter(|version| version.kind != Kind::Term).max_by_key(|version| (version.time, version.dot))?;
        if newest.kind != Kind::Scalar || newest.path.depth() != 1 {
            return None;
        }
        Some(Scored { score: Score::from_json(&newest.value)?, name: element_member(&newest.path.segments().next()?) })
    })
}

//! The walk over many keys, behind every scan, export, backup, flush and delete that takes more than one page.
//!
//! A [`Scan`] is a position, and fetches the page there. A [`Walk`] moves it on, and repeats a page that has failed. It holds no
//! page itself, so its caller's memory is that of one page: the peers bound its keys in bytes, and a [`Range`] its values.

use super::{Backend, DeletedPage, Match, PrefixDelete, Range, Retry, Scan};
use crate::filter::Diagnosis;
use crate::message::Failure;
use bytes::Bytes;

/// Its methods return the next page, or `None` after the last. A page may be short or empty although others follow. After a failure
/// or a cancellation, the next call fetches the same page.
#[derive(Clone, Debug)]
pub struct Walk {
    /// The position of the next page, if there is one.
    pub(crate) rest: Option<Scan>,
    /// Each page gets these retries anew.
    pub(crate) retry: Retry,
    /// The merged diagnoses of all pages so far.
    diagnosis: Diagnosis,
}

impl Walk {
    /// A walk without retries.
    pub fn of(scan: Scan) -> Walk {
        Walk::retrying(scan, Retry::default())
    }

    pub(crate) fn retrying(scan: Scan, retry: Retry) -> Walk {
        Walk { rest: Some(scan), retry, diagnosis: Diagnosis::default() }
    }

    pub async fn keys(&mut self, backend: &impl Backend) -> Result<Option<Vec<Bytes>>, Failure> {
        self.step(backend, |scan| async move { scan.page(backend).await.map(|page| (page.keys, page.next)) }).await
    }

    /// The keys that meet the filter of `range`, with their values. The walk's position takes the place of the range's.
    pub async fn entries(&mut self, backend: &impl Backend, range: &Range) -> Result<Option<Vec<Match>>, Failure> {
        let fetch = |scan| async move {
            let page = Range { scan, ..range.clone() }.page(backend).await?;
            Ok(((page.matches, page.effort.diagnosis), page.next))
        };
        let Some((matches, diagnosis)) = self.step(backend, fetch).await? else { return Ok(None) };
        self.diagnosis.merge(diagnosis);
        Ok(Some(matches))
    }

    /// The number of all further keys that meet the filter of `range`.
    pub async fn count(&mut self, backend: &impl Backend, range: &Range) -> Result<u64, Failure> {
        let fetch = |scan| async move {
            let part = Range { scan, ..range.clone() }.count(backend).await?;
            Ok(((part.count, part.effort.diagnosis), part.next))
        };
        let mut sum = 0;
        while let Some((count, diagnosis)) = self.step(backend, fetch).await? {
            self.diagnosis.merge(diagnosis);
            sum += count;
        }
        Ok(sum)
    }

    /// Why no value so far could meet the filter of `range`, if that is so.
    pub(crate) fn note(&self, range: &Range) -> Option<String> {
        self.diagnosis.note(&range.filter, self.rest.is_some())
    }

    /// Deletes the keys of the page, as a [`PrefixDelete`] does.
    pub async fn delete(&mut self, backend: &impl Backend) -> Result<Option<DeletedPage>, Failure> {
        let delete = |scan| async move { PrefixDelete { scan }.page(backend).await.map(|page| (page.clone(), page.next)) };
        self.step(backend, delete).await
    }

    /// Runs the idempotent work of one page, which returns its result and the position behind it.
    pub async fn step<T, F: Future<Output = Result<(T, Option<Scan>), Failure>>>(
        &mut self,
        backend: &impl Backend,
        work: impl Fn(Scan) -> F,
    ) -> Result<Option<T>, Failure> {
        let Some(scan) = &self.rest else { return Ok(None) };
        let (result, rest) = self.retry.clone().run(backend.runtime(), || work(scan.clone())).await?;
        self.rest = rest;
        Ok(Some(result))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{DatabaseId, FailureKind, Listed, Reply, Request};
    use crate::ops::testing::{MockBackend, backend, bucket, listed, run};
    use std::time::Duration;

    fn last(keys: &[&'static str]) -> Reply {
        Reply::Listed(Listed { keys: keys.iter().copied().map(Bytes::from).collect(), more: false, resume_after: Bytes::new() })
    }

    fn overloaded() -> Reply {
        Reply::Failed(Failure::new(FailureKind::Overloaded, "no memory"))
    }

    fn all_keys(mut walk: Walk, backend: &MockBackend) -> Vec<Bytes> {
        std::iter::from_fn(|| run(walk.keys(backend)).unwrap()).flatten().collect()
    }

    /// The prefix and the cursor of each request.
    fn positions(backend: &MockBackend) -> Vec<(Bytes, Bytes)> {
        let position = |request| if let Request::Scan { list, .. } = request { (list.prefix, list.after) } else { unreachable!() };
        backend.requests.take().into_iter().map(position).collect()
    }

    fn cursors(backend: &MockBackend) -> Vec<Bytes> {
        positions(backend).into_iter().map(|(_, after)| after).collect()
    }

    #[test]
    fn a_walk_outlasts_short_pages_and_gives_each_its_own_retries() {
        let empty = Reply::Listed(Listed { keys: Vec::new(), more: true, resume_after: "b".into() });
        let backend = backend([overloaded(), listed(&["a"]), overloaded(), empty, overloaded(), last(&["c"])], []);

        let walk = Walk::retrying(Scan::of(Bytes::new()), Retry::for_up_to(Duration::from_millis(1)));
        assert_eq!(all_keys(walk, &backend), ["a", "c"]);
        assert_eq!(cursors(&backend), ["", "", "a", "a", "b", "b"]);
    }

    #[test]
    fn a_walk_resumes_at_the_page_that_has_failed() {
        let backend = backend([listed(&["a"]), overloaded(), last(&["b"])], []);
        let mut walk = Walk::of(Scan::of(Bytes::new()));

        run(walk.keys(&backend)).unwrap();
        assert_eq!(run(walk.keys(&backend)).unwrap_err().kind, FailureKind::Overloaded);
        assert_eq!(all_keys(walk, &backend), ["b"]);
        assert_eq!(cursors(&backend), ["", "a", "a"]);
    }

    #[test]
    fn a_walk_of_all_databases_begins_each_at_its_start() {
        let backend = backend([listed(&["a"])].into_iter().chain(DatabaseId::all().map(|_| last(&[]))), []);
        all_keys(Walk::of(Scan { spans_databases: true, ..Scan::of(Bytes::new()) }), &backend);

        let mut expected = Vec::from_iter(DatabaseId::all().map(|database| (database.key(b""), Bytes::new())));
        expected.insert(1, (Bytes::new(), "a".into()));
        assert_eq!(positions(&backend), expected);
    }

    #[test]
    fn a_bucket_is_spared_and_skipped_from_the_page_at_which_it_exists() {
        let pages = [listed(&["a/1", "new/1"]), listed(&["new/2", "new/3"]), listed(&["new/\u{10ffff}1"]), last(&["new0"])];
        let backend = backend(pages, [false, true, true].map(bucket));

        let walk = Walk::of(Scan { spares_buckets: true, ..Scan::of(Bytes::new()) });
        assert_eq!(all_keys(walk, &backend), ["a/1", "new/1", "new0"]);
        assert_eq!(cursors(&backend), ["", "new/1", "new/\u{10ffff}", "new/\u{10ffff}1"]);
    }
}

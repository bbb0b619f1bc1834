use super::*;
use crate::message::{Listed, Reply, Request, TransactionRequest, TransactionResult};
use crate::system::SystemRuntime;
use crate::vclock::testing::check;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::task::{Context, Poll, Waker};

/// Answers scans, and counts the keys that they return.
struct Keys(BTreeSet<Bytes>, Cell<usize>);

impl Backend for Keys {
    type Runtime = SystemRuntime;

    async fn call(&self, request: Request) -> Reply {
        let Request::Scan { list, .. } = request else { unreachable!() };
        let mut matching = self.0.iter().filter(|key| key.starts_with(&list.prefix) && **key > list.after).cloned();
        let keys: Vec<Bytes> = matching.by_ref().take(list.limit as usize).collect();
        self.1.update(|count| count + keys.len());
        Reply::Listed(Listed { more: matching.next().is_some(), resume_after: keys.last().cloned().unwrap_or_default(), keys })
    }

    async fn transact(&self, _: TransactionRequest) -> TransactionResult {
        unreachable!()
    }

    fn runtime(&self) -> &SystemRuntime {
        &SystemRuntime
    }
}

fn keys(names: impl IntoIterator<Item = Vec<u8>>) -> Keys {
    let keys = names.into_iter().map(|name| [b"b/", &name[..]].concat().into());
    Keys(keys.chain(["a/x", "b/", "c/x"].map(Bytes::from)).collect(), Cell::new(0))
}

fn page(keys: &Keys, query: &ListQuery) -> Listing<()> {
    let names = Names { root: b"b/", suffix_bytes: 0, query };
    let Poll::Ready(listing) =
        std::pin::pin!(names.run(keys, async |_| Ok(Some(())))).poll(&mut Context::from_waker(Waker::noop()))
    else {
        unreachable!()
    };
    listing.unwrap()
}

#[test]
fn the_pages_of_any_listing_are_full_and_have_each_entry_once() {
    let text = |lengths| vec(prop::sample::select(b"ab/\xff".to_vec()), lengths);
    let queries = (text(0..3), text(0..3), text(0..4), 1..70usize);
    check("listings", 500, (btree_set(text(1..7), 0..200), queries), |(names, (prefix, delimiter, after, limit))| {
        let fold = |name: &Vec<u8>| {
            let end = (prefix.len() + delimiter.len()..=name.len())
                .find(|end| !delimiter.is_empty() && name[..*end].ends_with(&delimiter));
            Bytes::copy_from_slice(&name[..end.unwrap_or(name.len())])
        };
        let expected = names.iter().filter(|name| name.starts_with(&prefix)).map(fold).filter(|entry| *entry > after);
        let expected = Vec::from_iter(BTreeSet::from_iter(expected));
        let (keys, mut listed) = (keys(names), Vec::new());
        let mut query = ListQuery { prefix: prefix.into(), delimiter: delimiter.into(), after: after.into(), limit };
        loop {
            let Listing { entries, prefixes, next } = page(&keys, &query);
            prop_assert_eq!(entries.len() + prefixes.len(), limit.min(expected.len() - listed.len()));
            listed.extend(BTreeSet::from_iter(entries.into_iter().map(|(name, ())| name).chain(prefixes)));
            prop_assert_eq!(next.is_some(), listed.len() < expected.len());
            let Some(next) = next else { break };
            query.after = next;
        }
        prop_assert_eq!(listed, expected);
        Ok(())
    });
}

#[test]
fn a_common_prefix_costs_one_scan_even_if_no_replica_skips_it() {
    let keys = keys((0..5).flat_map(|folder| (0..2_000).map(move |file| format!("{folder}/{file}").into_bytes())));
    let listing = page(&keys, &ListQuery { delimiter: "/".into(), limit: 1_000, ..ListQuery::default() });
    assert_eq!(listing.prefixes, ["0/", "1/", "2/", "3/", "4/"]);
    assert!(keys.1.get() <= 5 * SCAN_PAGE_KEYS_MAX);
}

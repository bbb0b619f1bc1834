//! Scans of model replicas, on which a key's owners are three consecutive members.

use super::*;
use crate::message::ScanItem;
use crate::ring::partition_of;
use crate::vclock::testing::check;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use std::collections::BTreeSet;

const PARTITIONS: u16 = 256;
const WALL_MS: u64 = 9;

#[derive(Clone, Copy, PartialEq, Debug)]
enum State {
    Live,
    Expired,
    /// One owner has missed the write, or the delete.
    MissedBy(u16),
    KeptBy(u16),
}

#[derive(Default)]
struct Model {
    keys: BTreeMap<Bytes, State>,
    members: u16,
    /// The members below this ignore the delimiter.
    older: u16,
    rounds: usize,
    items: usize,
}

impl Model {
    fn of(members: u16, keys: impl Iterator<Item = String>) -> Model {
        Model { keys: keys.map(|key| (key.into(), State::Live)).collect(), members, ..Model::default() }
    }

    fn owner(&self, partition: u16, rank: u16) -> MemberId {
        MemberId(((partition + rank) % self.members).into())
    }

    fn is_live(&self, key: &Bytes) -> bool {
        matches!(self.keys[key], State::Live | State::MissedBy(_))
    }

    fn answer(&self, member: MemberId, FolderAsk { scan, delimiter, .. }: FolderAsk) -> ScanPage {
        let delimiter = if member.0 < self.older.into() { Bytes::new() } else { delimiter };
        let range = ScanRange { prefix: scan.prefix, after: scan.after.clone(), direction: Direction::Forward, delimiter };
        let mut page = ScanPage { operation: scan.operation, items: vec![], more: false, complete: true, incomplete: vec![] };
        let mut cursor = scan.after;
        for (key, state) in &self.keys {
            let partition = partition_of(key, PARTITIONS).0;
            let is_here = match *state {
                State::MissedBy(rank) => self.owner(partition, rank) != member,
                State::KeptBy(rank) => self.owner(partition, rank) == member,
                _ => true,
            };
            if is_here && *key > cursor && scan.partitions.contains(&partition) {
                page.more = page.items.len() == scan.limit as usize;
                if page.more {
                    break;
                }
                page.items.push(ScanItem { key: key.clone(), hash: 1, hidden_ms: (*state == State::Expired).into() });
                cursor = if *state == State::Expired { key.clone() } else { range.cursor_behind(key) };
            }
        }
        page
    }

    fn page(&mut self, delimiter: &'static str, after: Bytes, limit: usize) -> (Vec<Bytes>, Option<Bytes>) {
        let owners = Vec::from_iter((0..PARTITIONS).map(|partition| [0, 1, 2].map(|rank| self.owner(partition, rank))));
        let standing = |member| Some(Standing { is_remote: member != MemberId(0), ..Standing::default() });
        let owners = Owners::new((0..).zip(owners.iter().map(|owners| &owners[..])), 2, standing).unwrap();
        let mut scan = Scan::new((Bytes::new(), after, limit), owners);
        scan.set_delimiter(delimiter.into(), WALL_MS);

        let mut outcome = Outcome::Again;
        loop {
            match std::mem::replace(&mut outcome, Outcome::Pending) {
                Outcome::Again => {
                    self.rounds += 1;
                    for (member, request) in Vec::from_iter(scan.requests(OperationId(1))) {
                        let page = self.answer(member, request);
                        self.items += page.items.len();
                        outcome = scan.on_page(member, page, WALL_MS);
                    }
                }
                Outcome::Done(ScanStep::Read(keys)) => {
                    for key in keys {
                        outcome = scan.on_read(&key, self.is_live(&key));
                    }
                }
                Outcome::Done(ScanStep::Page { keys, resume_after }) => return (keys, resume_after),
                Outcome::Pending => panic!("the scan is stuck"),
            }
        }
    }
}

#[test]
fn the_pages_have_only_live_keys_and_miss_no_key_or_folder() {
    let key = vec(prop::sample::select(b"ab/{}\xff".to_vec()), 1..7).prop_map(Bytes::from);
    let state = prop_oneof![
        Just(State::Live),
        Just(State::Expired),
        (0..3u16).prop_map(State::MissedBy),
        (0..3u16).prop_map(State::KeptBy)
    ];
    let cases = (btree_map(key, state, 0..200), 3..30u16, 0..4u16, prop::sample::select(&["", "/", "ab"][..]), 1..60usize);
    check("scans", 300, cases, |(keys, members, older, delimiter, limit)| {
        let mut model = Model { keys, members, older, ..Model::default() };
        let mut listed = Vec::new();
        let mut cursor = Some(Bytes::new());
        while let Some(after) = cursor {
            let (keys, next) = model.page(delimiter, after.clone(), limit);
            prop_assert!(keys.len() <= limit && next.as_ref().is_none_or(|next| *next > after));
            listed.extend(keys);
            cursor = next;
        }
        prop_assert!(listed.is_sorted_by(|a, b| a < b) && listed.iter().all(|key| model.is_live(key)));

        let range =
            ScanRange { prefix: Bytes::new(), after: Bytes::new(), direction: Direction::Forward, delimiter: delimiter.into() };
        let entry = |key: &Bytes| range.folder_of(key).unwrap_or(key).to_vec();
        let expected = BTreeSet::from_iter(model.keys.keys().filter(|key| model.is_live(key)).map(entry));
        prop_assert_eq!(BTreeSet::from_iter(listed.iter().map(entry)), expected);
        Ok(())
    });
}

#[test]
fn a_full_page_moves_a_few_items_per_key_at_any_cluster_size() {
    for members in [3, 12, 50, 200] {
        for (group_keys, rounds_max, items_max) in [(1, 2, 5_000), (300, 4, 15_000)] {
            let mut model = Model::of(members, (0..12_000).map(|number| format!("{{{}}}{number}", number / group_keys)));
            let (keys, _) = model.page("", Bytes::new(), 1_000);
            assert!(keys.iter().eq(model.keys.keys().take(1_000)));
            assert!(model.rounds <= rounds_max && model.items <= items_max, "{members}: {} in {}", model.items, model.rounds);
        }
    }
}

#[test]
fn folders_take_a_few_rounds_whatever_their_size() {
    for (members, folder_keys) in [(6, 1), (6, 100), (50, 5), (50, 100)] {
        let mut model = Model::of(members, (0..300 * folder_keys).map(|number| format!("{}/{number}", number % 300)));
        let (keys, next) = model.page("/", Bytes::new(), 1_000);
        assert_eq!((keys.len(), next), (300, None));
        assert!(model.rounds <= 2 && model.items <= 300 * usize::from(members), "{} in {}", model.items, model.rounds);
    }
}

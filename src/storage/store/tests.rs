//! Which writes keep their records in the cache.

use super::*;
use crate::storage::testing::harness::Harness;
use crate::vclock::version::{Life, Version};
use crate::vclock::{ExpiresAt, Kind, Path};

const PARTITION: PartitionId = PartitionId(1);
const KEY: Bytes = Bytes::from_static(b"key");

/// Replaces the key, and returns true if its new record is cached.
fn replace(store: &mut Store, path: &str, kind: Kind) -> bool {
    let dot = store.issue_dots(PARTITION, 1);
    let path = Path::parse(path).unwrap();
    let version = Version {
        dot,
        path,
        kind,
        value: "12345678".into(),
        time: Timestamp(1),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    };
    store.apply(PARTITION, &KEY, &pack(&Entry::new([version], store.clock(PARTITION).clone())), None).unwrap();

    let location = store.index.location(PARTITION, &KEY).unwrap();
    let Ok((_, Record::Entry { entry, .. })) = Record::read(store.log.peek(location).unwrap()) else { panic!("no entry") };
    store.cache.peek(location).inspect(|cached| assert_eq!(*cached, entry)).is_some()
}

#[test]
fn a_key_that_is_read_to_be_updated_stays_cached() {
    for (path, kind, stays) in [("field", Kind::Scalar, true), ("", Kind::Amount, true), ("", Kind::Bytes, false)] {
        let store = &mut Harness::new(1).store;
        assert!(!replace(store, path, kind), "a bulk load must not fill the cache");

        store.read(PARTITION, &KEY).unwrap();
        assert_eq!(replace(store, path, kind), stays, "{kind:?}");
    }
}

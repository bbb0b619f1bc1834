use super::*;

const SNAPSHOT: &[u8] = include_bytes!("../../tests/fixtures/rdb/redis-8.8.rdb");
const UNSUPPORTED: [&[u8]; 2] = [
    include_bytes!("../../tests/fixtures/rdb/redis-8.8-unsupported.rdb"),
    include_bytes!("../../tests/fixtures/rdb/valkey-9.1-unsupported.rdb"),
];

fn read_all(snapshot: &[u8], value_bytes_max: u64) -> Result<Vec<Entry>, Error> {
    let mut reader = Reader::open(snapshot, value_bytes_max)?;
    std::iter::from_fn(|| reader.read().transpose()).collect()
}

/// A snapshot without a checksum.
fn snapshot_of(body: &[u8]) -> Vec<u8> {
    [b"REDIS0011", body, &[opcode::END], &[0; 8]].concat()
}

#[test]
fn a_truncated_or_changed_snapshot_is_refused() {
    for index in (0..SNAPSHOT.len()).step_by(41) {
        let mut changed = SNAPSHOT.to_vec();
        changed[index] ^= 0x10;

        // Zeros in place of the checksum alone are valid.
        let mut zeroed = SNAPSHOT.to_vec();
        zeroed[index.min(SNAPSHOT.len() - 9)..].fill(0);

        for invalid in [&SNAPSHOT[..index], &changed, &zeroed] {
            assert!(check(invalid).is_err(), "byte {index}");
            assert!(read_all(invalid, 1 << 20).is_err(), "byte {index}");
        }
    }

    for valid in [SNAPSHOT.to_vec(), [SNAPSHOT, &[b'e'; 40]].concat()] {
        assert_eq!(read_all(&valid, 1 << 20).unwrap().len(), 26);
        check(&valid[..]).unwrap();
    }
    assert!(matches!(read_all(&[SNAPSHOT, b"*1\r\n"].concat(), 1 << 20), Err(Error::TrailingData)));
}

#[test]
fn a_value_is_whole_or_too_large_whatever_the_budget() {
    let whole = read_all(SNAPSHOT, u64::MAX).unwrap();
    let mut passed_over = Vec::new();

    for budget in (200..200_000).step_by(997) {
        let entries = read_all(SNAPSHOT, budget).unwrap();
        assert_eq!(entries.len(), whole.len());

        let differing = Vec::from_iter(entries.iter().zip(&whole).filter(|(entry, whole)| entry != whole));
        assert!(differing.iter().all(|(entry, _)| entry.contents == Err(Unsupported::TooLarge)), "budget {budget}");
        passed_over.push(differing.len());
    }
    assert!(passed_over[0] > 5 && passed_over.ends_with(&[0]), "{passed_over:?}");
}

#[test]
fn a_hash_has_the_expiries_of_its_fields() {
    for snapshot in UNSUPPORTED {
        let entries = read_all(snapshot, u64::MAX).unwrap();
        let contents = |name: &str| &entries.iter().find(|entry| entry.name == name).unwrap().contents;

        let expiring = entries.iter().filter(|entry| !entry.field_expiries.is_empty());
        let mut names = Vec::from_iter(expiring.map(|entry| &entry.name));
        names.sort();
        assert_eq!(names, ["expiring", "expiring-large"]);
        assert_eq!(contents("persisted"), &Ok(Contents::Hash(vec![("f".into(), "v".into())])));
    }
}

#[test]
fn the_only_type_of_a_module_that_is_read_is_that_of_redisjson_2() {
    let module =
        |version| [&b"\x07\x01j\x81\x45\xe2\x52\x38\xdf\x91\x2c"[..], &[version], b"\x05\x02{}\x02\x01\x0412345678\x00"].concat();
    let entries = read_all(&snapshot_of(&[module(0), module(3)].concat()), u64::MAX).unwrap();

    let contents = Vec::from_iter(entries.into_iter().map(|entry| entry.contents));
    assert_eq!(contents, [Err(Unsupported::Module("ReJSON-RL".into())), Ok(Contents::Document("{}".into()))]);
}

#[test]
fn a_payload_has_its_value_and_is_refused_after_any_change() {
    for entry in read_all(SNAPSHOT, u64::MAX).unwrap() {
        let item = entry.contents.unwrap().into_item(entry.field_expiries, None).unwrap();
        let mut encoded = payload::encode(&item.value).unwrap();
        let (contents, field_expiries) = payload::decode(&encoded, u64::MAX).unwrap();
        assert_eq!(contents.into_item(field_expiries, None).unwrap(), item);
        assert_eq!(payload::decode(&encoded, 0) == Err(Unsupported::TooLarge), entry.name != "stream-empty");

        encoded[1] ^= 1;
        assert_eq!(payload::decode(&encoded, u64::MAX), Err(Unsupported::Checksum));
    }
}

#[test]
fn a_value_of_an_unknown_type_is_named() {
    let error = read_all(&snapshot_of(b"\xfe\x02\x1c\x05array"), u64::MAX).unwrap_err().to_string();
    assert!(error.starts_with("key \"array\" of database 2 has the unknown type 28"), "{error}");
}

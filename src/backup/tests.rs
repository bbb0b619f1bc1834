use super::block::{FORMAT_BUCKET, FORMAT_LIBRARIES};
use super::*;
use crate::message::snapshot::tests::{object_snapshot, snapshot, version};
use crate::message::{INTERNAL_PREFIX, KeySnapshot};
use crate::ring::ClusterId;
use crate::vclock::Kind;

const LOSSES: Losses = Losses { missing_partitions: 1, damaged_keys: 2 };

fn origin() -> Origin {
    Origin { cluster: ClusterId(7), started_ms: 9, prefix: "".into() }
}

fn plain() -> KeySnapshot {
    snapshot([version("", Kind::Bytes, "value")])
}

fn add_key(encoder: &mut Encoder, key: &[u8], snapshot: &KeySnapshot) {
    encoder.key(key, snapshot, &snapshot.encode());
}

/// A backup in blocks of 40 bytes, so that records span them.
fn file(fill: impl FnOnce(&mut Encoder)) -> Vec<u8> {
    let (mut encoder, mut blocks) = (Encoder::new(&origin()), BlockWriter::new(Vec::new()).unwrap());
    fill(&mut encoder);
    encoder.buffer().chunks(40).for_each(|block| blocks.write(block).unwrap());
    let (file, bytes) = blocks.finish().unwrap();
    assert_eq!(file.len() as u64, bytes);
    file
}

fn sample() -> Vec<u8> {
    file(|encoder| {
        add_key(encoder, b"a", &plain());
        add_key(encoder, b"b", &object_snapshot(b"replaced"));
        encoder.data(b"rep");
        encoder.cancel();
        add_key(encoder, b"b", &object_snapshot(b"data"));
        [b"da", b"ta"].iter().for_each(|piece| encoder.data(*piece));
        encoder.end(LOSSES);
    })
}

fn read_all(file: &[u8]) -> Result<Vec<Record>, ReadError> {
    let (mut reader, mut records) = (Reader::open(file)?, Vec::new());
    assert_eq!(*reader.origin(), origin());
    while !matches!(records.last(), Some(Record::End(..))) {
        records.push(reader.read()?);
    }
    Ok(records)
}

/// The errors from both ways to read a file, each of which must fail.
fn errors(file: &[u8]) -> [ReadError; 2] {
    [read_all(file).unwrap_err(), check_blocks(file).unwrap_err()]
}

#[test]
fn records_round_trip_and_a_cancelled_key_is_not_counted() {
    let key = |key: &'static str, snapshot: KeySnapshot| Record::Key { key: key.into(), packed: snapshot.encode(), snapshot };
    let expected = [
        key("a", plain()),
        key("b", object_snapshot(b"replaced")),
        Record::Data("rep".into()),
        Record::Cancel,
        key("b", object_snapshot(b"data")),
        Record::Data("da".into()),
        Record::Data("ta".into()),
        Record::End(Totals { keys: 2, objects: 1, object_bytes: 4 }, LOSSES),
    ];
    assert_eq!(read_all(&sample()).unwrap(), expected);
    check_blocks(&sample()[..]).unwrap();
}

#[test]
fn a_backup_cut_at_any_byte_is_unfinished() {
    let file = sample();
    for length in 0..file.len() {
        assert!(errors(&file[..length]).iter().all(|error| matches!(error, ReadError::Unfinished(at) if *at == length as u64)));
    }
}

#[test]
fn any_flipped_bit_is_damage() {
    let file = sample();
    for index in 0..file.len() {
        let mut flipped = file.clone();
        flipped[index] ^= 1 << (index % 8);
        for error in errors(&flipped) {
            let is_named =
                if index < 8 { matches!(error, ReadError::NotABackup) } else { matches!(error, ReadError::Damaged { .. }) };
            assert!(is_named, "byte {index}: {error}");
        }
    }
}

#[test]
fn a_missing_or_repeated_block_and_trailing_data_are_damage() {
    let (file, mut start) = (sample(), 16);
    while start < file.len() - 16 {
        let end = start + 16 + usize::from(file[start + 8]);
        for spliced in [[&file[..start], &file[end..]], [&file[..end], &file[start..]], [&file, &file[start..end]]] {
            assert!(errors(&spliced.concat()).iter().all(|error| matches!(error, ReadError::Damaged { .. })), "{start}");
        }
        start = end;
    }
}

#[test]
fn a_later_format_is_not_taken_for_damage() {
    let fields = b"HENGEBAK\x08\0\0\0";
    assert!(matches!(read_all(&[&fields[..], &crc32c::crc32c(fields).to_le_bytes()].concat()), Err(ReadError::Newer(8, _))));
}

#[test]
fn format_6_begins_with_the_bucket_of_its_prefix() {
    let open = |format, prefix: &'static str, bucket: Option<KeySnapshot>| {
        let mut encoder = Encoder::new(&Origin { prefix: prefix.into(), ..origin() });
        bucket.iter().for_each(|snapshot| encoder.bucket(Some(snapshot)));
        encoder.end(LOSSES);
        let mut blocks = BlockWriter::with_format(Vec::new(), format).unwrap();
        blocks.write(encoder.buffer()).unwrap();
        Reader::open(std::io::Cursor::new(blocks.finish().unwrap().0))
    };

    let mut reader = open(FORMAT_BUCKET, "media/2024", Some(plain())).unwrap();
    assert_eq!(reader.bucket(), Some(&reader::Bucket { key: ".buckets/media".into(), snapshot: plain() }));
    assert_eq!(reader.read().unwrap(), Record::End(Totals::default(), LOSSES));

    for (prefix, bucket) in [("media/", None), ("media", Some(plain())), ("media/", Some(object_snapshot(b"data")))] {
        assert!(matches!(open(FORMAT_BUCKET, prefix, bucket), Err(ReadError::Damaged { .. })), "{prefix}");
    }
    assert!(matches!(open(FORMAT_LIBRARIES, "media/", Some(plain())).unwrap().read(), Err(ReadError::Damaged { .. })));
}

#[test]
fn wrong_records_in_intact_blocks_are_damage() {
    fn object(encoder: &mut Encoder, data: &[u8]) {
        add_key(encoder, b"k", &object_snapshot(b"data"));
        encoder.data(data);
    }
    type Fill = fn(&mut Encoder);
    let cases: [(Fill, &str); 10] = [
        (|encoder| add_key(encoder, b"", &plain()), "a key is invalid"),
        (|encoder| add_key(encoder, INTERNAL_PREFIX, &plain()), "a key is invalid"),
        (|encoder| encoder.key(b"k", &plain(), b"\xff"), "unknown form"),
        (|encoder| encoder.data(b"stray"), "type 3 is out of place"),
        (|encoder| encoder.cancel(), "type 4 is out of place"),
        (|encoder| object(encoder, b"da"), "type 5 is out of place"),
        (|encoder| object(encoder, b"data!"), "wrong length"),
        (|encoder| object(encoder, b"date"), "does not match its checksum"),
        (|encoder| encoder.buffer().extend(b"\x02\xff\xff\xff\xff"), "over the limit"),
        (|encoder| encoder.end(LOSSES), "type 5 is out of place"),
    ];
    for (fill, reason) in cases {
        let error = read_all(&file(|encoder| (fill(encoder), encoder.end(LOSSES)).0)).unwrap_err().to_string();
        assert!(error.contains("is damaged") && error.contains(reason), "{error}");
    }
    assert!(read_all(&file(|_| ())).unwrap_err().to_string().contains("its last record is missing"));
}

//! Backups of running clusters, and restores that are repeated, interrupted or fed bad input.

use super::contents::{self, KEYS, connect, object, read_to_end};
use super::{restore, sh, sh_json, start};
use crate::harness::process::{PROGRAM, command};
use crate::harness::{Cluster, assert_contains, read_all, write};
use henge::unstable::backup::{BlockWriter, Encoder, Losses, Reader, Record};
use rand::{RngExt, SeedableRng};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use tokio::io::AsyncReadExt;

/// More than one page of a scan.
const DOCUMENTS: u64 = 1_100;

#[tokio::test]
async fn every_kind_of_key_moves_to_a_cluster_of_another_shape() {
    let (mut source, target) = (start("backup-source", 3, 16).await, start("backup-target", 2, 4).await);
    contents::fill(&source).await;
    write(&source.client().await, 0..DOCUMENTS as usize).await;
    source.peers[0].kill().await;
    source.linked().await;
    let (file, keys) = (target.folder.path().join("all"), KEYS + DOCUMENTS);
    let report = sh_json(&source, &format!("henge backup --json {file:?}"), 0).await;
    assert_eq!((&report["backup"]["keys"], &report["backup"]["objects"]), (&keys.into(), &4.into()));
    let metadata = file.metadata().unwrap();
    assert_eq!((metadata.permissions().mode() & 0o777, &metadata.len().into()), (0o600, &report["bytes"]));

    assert_eq!(restore(&target, "henge restore all --prefix document:", 0).await, [DOCUMENTS, 0, 0, 0]);
    assert_eq!(restore(&target, "henge restore - <all", 0).await, [KEYS, 0, DOCUMENTS, 0]);
    assert_eq!(restore(&source, &format!("henge restore {file:?}"), 0).await, [0, 0, keys, 0]);
    changed_keys_are_replaced_only_on_request(&target, keys).await;
    contents::check(&target).await;
    read_all(&target.client().await, 0..DOCUMENTS as usize).await;

    bad_destinations_leave_no_backup(&source).await;
    source.peers[1].kill().await;
    assert_contains(&sh(&source, "henge backup none --patience 0", 3).await.stderr, &["no backup was made"]);
    sh(&source, "test ! -e none", 0).await;
    target.check_events();
}

async fn changed_keys_are_replaced_only_on_request(target: &Cluster, keys: u64) {
    sh(target, "henge incr counter; henge put object other; henge put huge-siblings other; henge put new 1", 0).await;
    let kept = sh(target, "henge restore all", 7).await;
    assert_contains(&kept.stderr, &["key \"counter\" exists with other contents", "3 keys not restored", "--overwrite"]);
    assert_eq!(sh(target, "henge get counter; henge get object", 0).await.stdout, "43\nother\n");
    assert_eq!(restore(target, "henge restore all --overwrite", 0).await, [0, 3, keys - 3, 0]);
    sh(target, "henge get new", 0).await;
}

async fn bad_destinations_leave_no_backup(source: &Cluster) {
    let verified = sh(source, "henge backup - --prefix document:109 | henge restore --verify -", 0).await;
    assert_contains(&verified.stdout, &["standard input is whole: 11 keys with prefix \"document:109\""]);
    assert_contains(&verified.stderr, &["backed up 11 keys"]);
    assert_contains(&sh(source, "echo precious >old; henge backup old", 2).await.stderr, &["exists", "--overwrite"]);
    // The limit on file sizes stands in for a full disk.
    assert_contains(
        &sh(source, "trap '' XFSZ; ulimit -f 1; henge backup old --overwrite", 4).await.stderr,
        &["no backup was made"],
    );
    assert_eq!(sh(source, "cat old; ls -A | grep -c part || true", 0).await.stdout, "precious\n0\n");
    assert_contains(&sh(source, "exec 3> >(:); wait $!; henge backup - >&3", 4).await.stderr, &["Broken pipe"]);
    sh(source, "henge backup old --overwrite --prefix none; henge restore --verify old; ls -l old | grep -e -rw-------", 0).await;
}

/// Copies a backup with one block per record. Returns it and the offset after each record.
fn one_block_per_record(file: &Path) -> (Vec<u8>, Vec<(Record, usize)>) {
    let mut reader = Reader::open(std::fs::File::open(file).unwrap()).unwrap();
    let (mut encoder, copy) = (Encoder::new(reader.origin()), file.with_extension("copy"));
    let (mut blocks, mut records) = (BlockWriter::new(std::fs::File::create(&copy).unwrap()).unwrap(), Vec::new());
    while !matches!(records.last(), Some((Record::End(..), _))) {
        let record = reader.read().unwrap();
        match &record {
            Record::Key { key, snapshot, packed } => encoder.key(key, snapshot, packed),
            Record::Data(piece) => encoder.data(piece),
            Record::Cancel => encoder.cancel(),
            Record::End(_, losses) => encoder.end(*losses),
        }
        blocks.write(&std::mem::take(encoder.buffer())).unwrap();
        records.push((record, copy.metadata().unwrap().len() as usize));
    }
    blocks.finish().unwrap();
    (std::fs::read(copy).unwrap(), records)
}

#[tokio::test]
async fn an_interrupted_restore_continues_and_bad_input_is_named() {
    let cluster = start("backup-interrupted", 1, 4).await;
    let path = |name: &str| cluster.folder.path().join(name);
    std::fs::copy(super::FIXTURE, path("all")).unwrap();
    let (mut file, records) = one_block_per_record(&path("all"));
    let start =
        records.iter().position(|(record, _)| matches!(record, Record::Key { key, .. } if key == "object-siblings")).unwrap();
    let pieces = records[start + 1..].iter().take_while(|(record, _)| matches!(record, Record::Data(_))).count();
    // At a block boundary within the key's second object.
    let cut = records[start + pieces - 1].1;
    std::fs::write(path("cut"), &file[..cut]).unwrap();
    file[cut + 20] ^= 1;
    std::fs::write(path("damaged"), &file).unwrap();

    for (name, state) in [("cut", "unfinished"), ("damaged", "damaged")] {
        assert_eq!(sh_json(&cluster, &format!("henge restore --verify --json {name} --peer ''"), 6).await["state"], state);
        assert_contains(&sh(&cluster, &format!("henge restore {name}"), 6).await.stderr, &[state, "nothing was restored"]);
    }
    assert_contains(&sh(&cluster, "echo '{}' | henge restore -", 6).await.stderr, &["not a henge backup"]);
    assert_contains(&sh(&cluster, "henge restore absent", 2).await.stderr, &["\"absent\" cannot be read"]);
    assert_eq!(sh(&cluster, "henge scan", 0).await.stdout, "");

    let db = connect(&cluster).await;
    for (name, state) in [("cut", "unfinished"), ("damaged", "damaged")] {
        assert_contains(&sh(&cluster, &format!("henge restore - <{name}"), 6).await.stderr, &["standard input is", state]);
        assert_eq!(db.get_stream("object-siblings").siblings().await.unwrap().values.len(), 1);
    }
    let [created, replaced, unchanged, conflicts] = restore(&cluster, "henge restore all", 0).await;
    assert!(created > 0 && (created + unchanged, replaced, conflicts) == (KEYS, 0, 0));
    contents::check(&cluster).await;

    a_withdrawn_key_leaves_nothing_behind(&cluster, &records[start..=start + pieces]).await;
}

#[tokio::test]
async fn a_key_that_is_streamed_may_be_withdrawn_too() {
    let source = start("backup-streamed-source", 1, 4).await;
    let db = connect(&source).await;
    let context = db.put("siblings", "base").returning_context().await.unwrap();
    for data in [b"small".to_vec(), vec![1; 5 << 20], vec![2; 5 << 20]] {
        db.put_stream("siblings", &data[..]).context(&context).await.unwrap();
    }
    sh(&source, "henge backup all", 0).await;

    let (_, records) = one_block_per_record(&source.folder.path().join("all"));
    a_withdrawn_key_leaves_nothing_behind(&start("backup-streamed", 1, 4).await, &records[..records.len() - 1]).await;
}

/// `records` is a key with two objects, and their data.
async fn a_withdrawn_key_leaves_nothing_behind(cluster: &Cluster, records: &[(Record, usize)]) {
    let Record::Key { snapshot, packed, .. } = &records[0].0 else { panic!("{:?}", records[0]) };
    let mut encoder = Encoder::new(Reader::open(std::fs::File::open(super::FIXTURE).unwrap()).unwrap().origin());
    for (key, end) in [("complete", records.len()), ("resolved", records.len() - 1)] {
        encoder.key(key.as_bytes(), snapshot, packed);
        for (record, _) in &records[1..end] {
            let Record::Data(piece) = record else { panic!("{record:?}") };
            encoder.data(piece);
        }
    }
    encoder.cancel();
    let small = snapshot.objects().fold(snapshot.clone(), |rest, object| rest.without_object(&object));
    encoder.key(b"resolved", &small, &small.encode());
    encoder.end(Losses::default());
    let mut blocks = BlockWriter::new(std::fs::File::create(cluster.folder.path().join("withdrawn")).unwrap()).unwrap();
    blocks.write(encoder.buffer()).and_then(|()| blocks.finish()).unwrap();
    assert_eq!(restore(cluster, "henge restore withdrawn --prefix complete", 0).await, [1, 0, 0, 0]);
    assert_eq!(restore(cluster, "henge restore withdrawn", 0).await, [1, 0, 1, 0]);
    assert_eq!(restore(cluster, "henge restore withdrawn", 0).await, [0, 0, 2, 0]);
    assert_eq!(sh(cluster, "henge get resolved", 0).await.stdout, "small");
}

#[tokio::test]
async fn objects_may_be_replaced_and_the_ring_may_change_during_a_backup() {
    let (mut source, target) = (start("backup-moving", 1, 4).await, start("backup-moved", 1, 1).await);
    let (db, mut noise) = (connect(&source).await, vec![0; 7 << 20]);
    rand::rngs::ChaCha8Rng::seed_from_u64(1).fill(&mut noise[..]);
    for key in ["a", "b"] {
        db.put_stream(key, &noise[..]).await.unwrap();
    }
    write(&source.client().await, 0..DOCUMENTS as usize).await;

    // The first object fills the pipe and the command's buffers, so the backup stalls before the second and the second page.
    let mut backup = tokio::process::Command::from(command(PROGRAM));
    backup
        .args(["backup", "-", "--peer", &source.peers[0].address])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    let (mut backup, mut file) = (backup.spawn().unwrap(), vec![0; 100_000]);
    backup.stdout.as_mut().unwrap().read_exact(&mut file).await.unwrap();
    for key in ["a", "b"] {
        db.put_stream(key, &object(1)[..]).await.unwrap();
    }
    let mut joining = crate::harness::Peer::new(source.folder.path(), "joining");
    joining.start().await;
    sh(&source, &format!("henge cluster join --yes {}", joining.address), 0).await;
    source.peers.push(joining);
    let rest = backup.wait_with_output().await.unwrap();
    assert!(rest.status.success(), "{}", String::from_utf8_lossy(&rest.stderr));

    std::fs::write(target.folder.path().join("all"), [file, rest.stdout].concat()).unwrap();
    assert_eq!(restore(&target, "henge restore all", 0).await, [DOCUMENTS + 2, 0, 0, 0]);
    let (db, mut replaced) = (connect(&target).await, 0);
    for key in ["a", "b"] {
        let data = read_to_end(db.get_stream(key).await.unwrap().unwrap()).await;
        assert!(data == noise || data == object(1), "{key}");
        replaced += usize::from(data != noise);
    }
    assert!(replaced > 0);
}

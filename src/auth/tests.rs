//! The rules of grants, and the laws of the token table. `sim/src/model/tokens.rs` checks its replication.

use super::*;
use crate::limits::{MEMBERSHIP_BODY_BYTES_MAX, TOKEN_NAME_BYTES_MAX, TOKEN_PREFIX_BYTES_MAX, TOKEN_PREFIXES_MAX, TOKENS_MAX};
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

fn record(name: &str, text: &str) -> TokenRecord {
    TokenRecord { name: name.into(), hash: TokenHash::of(text.as_bytes()), grant: Grant::of(Rights::Read), created_ms: 7 }
}

fn merged(a: &TokenTable, b: &TokenTable) -> TokenTable {
    let mut merged = a.clone();
    merged.merge(b);
    merged
}

#[test]
fn a_grant_allows_exactly_its_level_and_prefixes() {
    let actions = [
        Action::Status,
        Action::Read(b"a:1"),
        Action::Scan(b"b"),
        Action::Write(b"a:"),
        Action::Read(b"a"),
        Action::Scan(b""),
        Action::Write(b"ca:"),
        Action::Admin,
        Action::Peer,
    ];
    let allowed = |grant: Grant| actions.map(|action| if grant.allows(action) { 'y' } else { '-' }).iter().collect::<String>();
    let limited = |rights| Grant { rights, prefixes: vec!["a:".into(), "b".into()] };
    assert_eq!(allowed(limited(Rights::Read)), "yyy------");
    assert_eq!(allowed(limited(Rights::Write)), "yyyy-----");
    assert_eq!(allowed(Grant::of(Rights::Read)), "yyy-yy---");
    assert_eq!(allowed(Grant::of(Rights::Write)), "yyyyyyy--");
    assert_eq!(allowed(Grant::of(Rights::Admin)), "yyyyyyyy-");
}

#[test]
fn the_keys_of_buckets_and_uploads_also_need_the_rights_that_s3_demands() {
    let keys =
        [".buckets/files", ".uploads/files/a/1\0id", ".uploads/files/b\0id", ".buckets/files2", ".buckets/No", ".uploads/a.png"];
    let writable = |prefixes: &[&'static str]| {
        let grant = Grant { rights: Rights::Write, prefixes: prefixes.iter().copied().map(Bytes::from).collect() };
        String::from_iter(keys.map(|key| if grant.allows(Action::Write(key.as_bytes())) { 'y' } else { '-' }))
    };

    assert_eq!(writable(&["."]), "----yy");
    assert_eq!(writable(&[".", "files/a/"]), "-y--yy");
    assert_eq!(writable(&[".", "files/"]), "yyy-yy");
    assert_eq!(writable(&["files/"]), "------");
    assert_eq!(writable(&[]), "yyyyyy");
}

#[test]
fn invalid_and_conflicting_records_are_refused_and_a_repeat_is_not() {
    let mut table = TokenTable::default();
    table.create(1, record("a", "1")).unwrap();
    let before = table.clone();
    table.create(2, record("a", "1")).unwrap();
    let limited =
        |rights, prefix: &'static str| TokenRecord { grant: Grant { rights, prefixes: vec![prefix.into()] }, ..record("b", "2") };
    let names = ["", "a", "a b", "a\n", &"x".repeat(TOKEN_NAME_BYTES_MAX + 1)].map(|name| record(name, "2"));
    for invalid in names.into_iter().chain([record("b", "1"), limited(Rights::Admin, "p"), limited(Rights::Read, "")]) {
        assert!(table.create(1, invalid.clone()).is_err(), "{invalid:?}");
    }
    assert_eq!(table, before);
}

#[test]
fn merging_is_commutative_associative_and_idempotent_and_never_restores_a_token() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..100 {
        let (mut tables, mut revoked) = (<[TokenTable; 3]>::default(), Vec::new());
        for step in 0..20 {
            let (at, name) = (rng.random_range(0..3), rng.random_range(0..4).to_string());
            match rng.random_range(0..3) {
                0 => {
                    let extras = Extras { s3_secret: None, expires_ms: (step % 2 == 0).then_some(step) };
                    _ = tables[at].create_with_extras(at as u64, record(&name, &step.to_string()), extras);
                }
                1 => {
                    revoked.extend(tables[at].records().filter(|record| record.name == name).map(|record| record.hash));
                    tables[at].revoke(&name);
                }
                _ => tables[at] = merged(&tables[at], &tables[rng.random_range(0..3)]),
            }
        }
        let [a, b, c] = &tables;
        let all = merged(&merged(a, b), c);
        assert_eq!((merged(a, b), &all, &all), (merged(b, a), &merged(a, &merged(b, c)), &merged(&all, a)));
        assert!(all.is_valid() && all.records().all(|record| !revoked.contains(&record.hash)));
        for (record, extras) in all.with_extras() {
            assert_eq!(
                extras.expires_ms,
                (0..20).step_by(2).find(|step| record.hash == TokenHash::of(step.to_string().as_bytes()))
            );
        }
    }
}

#[test]
fn revoked_tokens_take_no_space() {
    let mut table = TokenTable::default();
    for number in 0..1_000 {
        table.create(1, record("job", &number.to_string())).unwrap();
        assert!(table.revoke("job") && !table.revoke("job"));
    }
    assert!(table.encode().len() < 32);
}

#[test]
fn two_full_tables_fit_one_message() {
    let prefixes = vec![Bytes::from(vec![b'p'; TOKEN_PREFIX_BYTES_MAX]); TOKEN_PREFIXES_MAX];
    let largest = |actor: u64, number: usize| {
        let name = format!("{number:0TOKEN_NAME_BYTES_MAX$}");
        TokenRecord {
            grant: Grant { rights: Rights::Write, prefixes: prefixes.clone() },
            ..record(&name, &format!("{actor}{name}"))
        }
    };
    let extras = Extras { s3_secret: None, expires_ms: Some(u64::MAX) };
    let [a, b] = [u64::MAX, u64::MAX - 1].map(|actor| {
        let mut table = TokenTable::default();
        (0..TOKENS_MAX).for_each(|number| table.create_with_extras(actor, largest(actor, number), extras).unwrap());
        assert!(table.create(actor, largest(actor, TOKENS_MAX)).is_err());
        table
    });
    assert!(merged(&a, &b).encode().len() < MEMBERSHIP_BODY_BYTES_MAX);
}

#[test]
fn every_damaged_file_is_detected() {
    let mut table = TokenTable::default();
    table.create(1, record("a", "1")).unwrap();
    let file = table.encode();
    assert_eq!(TokenTable::decode(&file), Ok(Some(table)));
    for at in 0..file.len() {
        assert_eq!(TokenTable::decode(&file[..at]), Ok(None));
        let mut flipped = file.clone();
        flipped[at] ^= 2;
        assert_eq!(TokenTable::decode(&flipped), if at == 4 { Err(3) } else { Ok(None) });
    }
}

#[test]
fn renewal_is_due_a_month_ahead_or_in_the_last_fifth() {
    const DAY: i64 = 86_400;
    let is_due = |days, now| Validity { not_before: 0, not_after: days * DAY }.needs_renewal(now * DAY);
    assert_eq!(
        [is_due(730, 699), is_due(730, 701), is_due(10, 7), is_due(10, 9), is_due(10, 11)],
        [false, true, false, true, true]
    );
}

#[test]
fn an_s3_secret_travels_with_its_token_and_is_no_token_itself() {
    let (mut table, secret) = (TokenTable::default(), S3Secret::generate([1, 2]));
    table.create(1, record("before", "1")).unwrap();
    for _ in 0..2 {
        table.create_with_extras(1, record("app", "2"), Extras { s3_secret: Some(secret), expires_ms: None }).unwrap();
    }
    assert!(table.create(1, record("app", "2")).is_err());
    // The other side of a network partition has created the same name.
    let mut other = TokenTable::default();
    other.create(2, record("app", "3")).unwrap();
    let mut table = TokenTable::decode(&merged(&table, &other).encode()).unwrap().unwrap();
    let listed: Vec<_> = table.with_extras().map(|(record, extras)| (record.clone(), extras.s3_secret)).collect();
    assert_eq!(listed, [(record("before", "1"), None), (record("app", "2"), Some(secret)), (record("app", "3"), None)]);

    table.revoke("app");
    table.create(1, record("app", "4")).unwrap();
    assert_eq!(table.with_extras().map(|(_, extras)| extras.s3_secret).collect::<Vec<_>>(), [None, None]);
}

#[test]
fn the_file_has_format_2_only_while_a_token_expires() {
    let mut table = TokenTable::default();
    table.create(1, record("lasting", "1")).unwrap();
    let extras = Extras { s3_secret: Some(S3Secret::generate([1, 2])), expires_ms: Some(10) };
    table.create_with_extras(1, record("brief", "2"), extras).unwrap();
    assert!(table.create_with_extras(1, record("brief", "2"), Extras { expires_ms: Some(11), ..extras }).is_err());

    assert_eq!([9, 10].map(|now_ms| extras.has_expired(now_ms)), [false, true]);
    assert_eq!(table.encode()[4], 2);
    assert_eq!(TokenTable::decode(&table.encode()), Ok(Some(table.clone())));
    table.revoke("brief");
    assert_eq!(table.encode()[4], 1);
}

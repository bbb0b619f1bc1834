//! Golden bytes of protocol 4, and of the requests that 5 and 7 add.

use super::*;
use crate::auth::{
    Extras, Grant, Rights, S3Secret, SecurityReport, TlsReport, Token, TokenHash, TokenRecord, TokenTable, Validity,
};
use crate::wire::extension::tests::assert_golden;
use crate::wire::{Authenticate, decode_authenticate, decode_authenticated, encode_authenticate, encode_authenticated};

fn record(rights: Rights) -> TokenRecord {
    let prefixes = if rights == Rights::Admin { Vec::new() } else { vec!["p".into()] };
    TokenRecord { name: "n".into(), hash: TokenHash::of(b"abc"), grant: Grant { rights, prefixes }, created_ms: 9 }
}

#[test]
fn credentials_match_the_golden_file() {
    let offers = [
        Authenticate { proofs: vec!["new".into(), "old".into()], token: None },
        Authenticate { proofs: Vec::new(), token: Some(Token::new(b"sixteen-letters!").unwrap()) },
    ];
    assert_golden(ExtensionKind::Authenticate, &offers, encode_authenticate, decode_authenticate);
    assert_golden(ExtensionKind::Authenticated, &[Some("old".into()), None], encode_authenticated, decode_authenticated);
}

#[test]
fn access_requests_and_replies_match_the_golden_file() {
    let requests = [
        AccessRequest::Report,
        AccessRequest::List,
        AccessRequest::Create(record(Rights::Read)),
        AccessRequest::Revoke("n".into()),
        AccessRequest::CreateWithSecret(record(Rights::Read), S3Secret::generate([1, 2])),
        AccessRequest::ListWithSecrets,
        AccessRequest::CreateExpiring(record(Rights::Read), None, 10),
        AccessRequest::ListExpiries,
    ];
    assert_golden(
        ExtensionKind::AccessRequest,
        &requests,
        |request, out| encode_access_request(7, request, out),
        decode_access_request,
    );
    let tls = TlsReport {
        is_required: true,
        certificate: Validity { not_before: 1, not_after: 2 },
        ca: Validity { not_before: 0, not_after: 3 },
    };
    let replies = [
        AccessReply::Report(SecurityReport {
            tls: Some(tls),
            open_listeners: vec!["http".into()],
            tokens: 4,
            frontend_certificate: None,
        }),
        AccessReply::Tokens(vec![record(Rights::Write), record(Rights::Admin)]),
        AccessReply::Changed { stored: vec!["a".into()], pending: vec!["b".into()] },
        AccessReply::NotFound,
        AccessReply::Refused("no".into()),
        AccessReply::Names(vec!["n".into()]),
        AccessReply::Expiries(vec![(TokenHash::of(b"abc"), 10)]),
    ];
    assert_golden(ExtensionKind::AccessReply, &replies, |reply, out| encode_access_reply(7, reply, out), decode_access_reply);
}

#[test]
fn the_frontend_certificate_is_a_trailing_field_that_older_clients_ignore() {
    let report = |frontend_certificate| {
        AccessReply::Report(SecurityReport { tls: None, open_listeners: Vec::new(), tokens: 0, frontend_certificate })
    };
    let (sent, mut out) = (report(Some(Validity { not_before: 1, not_after: 2 })), BytesMut::new());
    encode_access_reply(7, &sent, &mut out).unwrap();
    let frame = crate::wire::take_frame(&mut out, crate::limits::FRAME_BYTES_MAX).unwrap().unwrap();
    assert_eq!(decode_access_reply(&frame).unwrap(), sent);
    assert_eq!(decode::<AccessReply>(ExtensionKind::AccessReply, &frame).unwrap(), report(None));
}

#[test]
fn replication_messages_match_the_golden_file() {
    let mut table = TokenTable::default();
    table.create(5, record(Rights::Read)).unwrap();
    let mut expiring = TokenTable::default();
    expiring.create_with_extras(5, record(Rights::Read), Extras { s3_secret: None, expires_ms: Some(10) }).unwrap();
    assert_golden(
        ExtensionKind::TokenSync,
        &[TokenSync::Stored(table.digest()), TokenSync::Table(table), TokenSync::Table(expiring)],
        encode_token_sync,
        decode_token_sync,
    );
}

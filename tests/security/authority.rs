//! `henge tls init` with a CA that it did not make. OpenSSL makes the CAs and judges the results.

use super::{fails, succeeds};
use crate::harness::process::{CommandOutput, PROGRAM, command, run};
use crate::harness::{Folder, tools};

const EC: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256";

async fn sh(folder: &Folder, script: &str) -> CommandOutput {
    run(command("sh").current_dir(folder.path()).args(["-ec", script, PROGRAM])).await
}

fn make_ca(flags: &str) -> String {
    format!("rm -f *; openssl req -x509 -nodes -keyout ca.key -out ca.pem -days 30 {flags} 2>/dev/null")
}

#[tokio::test]
async fn certificates_verify_whatever_the_name_and_key_of_the_ca() {
    if !tools::available("openssl", &["version"]) {
        return;
    }
    let folder = Folder::new("security-foreign-ca");
    let rotation = format!("openssl req -x509 -nodes {EC} -keyout old.key -subj /CN=old | cat - ca.pem > both; mv both ca.pem");
    for (flags, then) in [
        (format!("{EC} -subj /DC=org/DC=example/DC=db/CN=CA"), ""),
        ("-newkey rsa:2048 -subj /O=Example/OU=a/OU=b/CN=CA".into(), ""),
        ("-newkey ed25519 -multivalue-rdn -subj /O=Example+CN=CA".into(), ""),
        (format!("{EC} -subj /CN=new"), &rotation),
    ] {
        let script = format!(
            r#"{}; {then}
            "$0" tls init --dir . db
            for purpose in sslserver sslclient; do openssl verify -CAfile ca.pem -purpose $purpose -verify_hostname db db.pem; done
            "$0" serve --dir data --listen 127.0.0.1:0 --tls-ca ca.pem --tls-cert db.pem --tls-key db.key --stop-at-eof
            rm -r data"#,
            make_ca(&format!("{flags} -addext keyUsage=keyCertSign"))
        );
        succeeds(sh(&folder, &script).await);
    }
}

#[tokio::test]
async fn nothing_is_written_unless_every_certificate_verifies() {
    if !tools::available("openssl", &["version"]) {
        return;
    }
    let folder = Folder::new("security-unusable-ca");
    let constraint = "-addext nameConstraints=permitted\\;DNS:first,permitted\\;DNS:localhost";
    for (flags, then, reason) in [
        ("", "openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out ca.key", "ca.key does not belong"),
        ("-addext basicConstraints=CA:FALSE", "", "not that of a CA"),
        ("-addext keyUsage=digitalSignature", "", "may not sign certificates"),
        (constraint, "", "cannot certify second"),
    ] {
        succeeds(sh(&folder, &format!("{}; echo kept > first.pem; {then}", make_ca(&format!("{EC} -subj /CN=CA {flags}")))).await);
        fails(&sh(&folder, r#""$0" tls init --dir . --renew first second"#).await, 4, reason);
        assert_eq!(sh(&folder, "cat first.pem; ls -A").await.stdout, "kept\nca.key\nca.pem\nfirst.pem\n");
    }

    let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    (params.is_ca, params.not_after) = (rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained), rcgen::date_time_ymd(2001, 1, 1));
    std::fs::write(folder.path().join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(folder.path().join("ca.key"), key.serialize_pem()).unwrap();
    fails(&sh(&folder, r#""$0" tls init --dir . second"#).await, 4, "has expired");
}

#[tokio::test]
async fn a_renewed_certificate_keeps_its_names() {
    if !tools::available("openssl", &["version"]) {
        return;
    }
    let folder = Folder::new("security-renewed-names");
    let script = r#""$0" tls init --dir . 'a,b,*.c.example,10.0.0.7,fd00::7'
        "$0" tls init --dir . --renew a,added >/dev/null
        "$0" tls init --dir . --renew a >/dev/null
        for name in a b db.c.example added; do openssl verify -CAfile ca.pem -verify_hostname $name a.pem; done
        for ip in 10.0.0.7 fd00::7 ::1; do openssl verify -CAfile ca.pem -verify_ip $ip a.pem; done
        openssl x509 -in a.pem -noout -ext subjectAltName"#;
    let output = succeeds(sh(&folder, script).await);
    assert_eq!(output.stdout.matches("DNS:localhost").count(), 1, "{output:?}");
    assert!(!output.stderr.contains("warning"), "{output:?}");

    let misplaced = succeeds(sh(&folder, r#""$0" tls init --dir elsewhere --renew a"#).await);
    assert!(misplaced.stderr.contains("nothing to renew"), "{misplaced:?}");
}

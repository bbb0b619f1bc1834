//! `henge up --tls`: the certificates and the admin token of a local cluster.

use crate::auth::{AccessReply, AccessRequest, Grant, Rights, TokenRecord};
use crate::cli::global::{client_tls, read_token};
use crate::cli::tls::authority::{Authority, PEER_DAYS, Subject};
use crate::cli::token::NewToken;
use crate::cli::{Exit, output};
use crate::client::{Admin, ClientTls, Connector};
use crate::gateway::s3::Domain;
use crate::server::TlsFiles;
use std::path::{Path, PathBuf};

/// The security files below `--dir`.
pub(super) struct SecurityFiles {
    tls: PathBuf,
    pub(super) ca: PathBuf,
    pub(super) admin_token: PathBuf,
}

impl SecurityFiles {
    /// `None` for a plaintext cluster. One that has used TLS keeps it: forgetting the flag must not expose its data.
    pub(super) fn of(dir: &Path, wants_tls: bool) -> Option<SecurityFiles> {
        let tls = dir.join("tls");
        let admin_token = dir.join("admin.token");
        let ca = tls.join("ca.pem");
        (wants_tls || (ca.exists() && admin_token.exists())).then_some(SecurityFiles { tls, ca, admin_token })
    }

    /// A peer's files, by absolute path.
    pub(super) fn peer(&self, name: &str) -> TlsFiles {
        Subject::local(name).files(&std::path::absolute(&self.tls).unwrap_or_else(|_| self.tls.clone()))
    }

    /// Makes the CA if there is none, and renews the peers' certificates. Returns the settings with which `up` acts as a peer.
    pub(super) fn issue<'a>(&self, names: impl Iterator<Item = &'a str>, domains: &[Domain]) -> Result<Option<ClientTls>, Exit> {
        let mut subjects: Vec<Subject> = names.map(Subject::local).collect();
        for Subject { hosts, .. } in &mut subjects {
            for domain in Domain::local().iter().chain(domains) {
                hosts.extend([domain.to_string(), format!("*.{domain}")]);
            }
            hosts.sort();
            hosts.dedup();
        }

        let (authority, _) = Authority::open_or_create(&self.tls)?;
        let issued = authority.issue(&subjects, PEER_DAYS)?;
        issued.first().map(|files| client_tls(&files.ca, Some((&files.certificate, &files.key)))).transpose()
    }

    /// Creates the admin token, unless the file holds a live one.
    pub(super) async fn ensure_admin_token(&self, peers: &[String], connector: &Connector) -> Result<(), Exit> {
        let admin = Admin::connect_to_any(peers, connector).await?;
        let records = list_tokens(&admin).await?;
        if let Ok(known) = read_token(&self.admin_token) {
            if records.iter().any(|record| record.hash == known.hash()) {
                return Ok(());
            }
            output::eprint_line(format!("the token in {} is no longer valid; writing a new one", self.admin_token.display()));
        }

        let _ = std::fs::remove_file(&self.admin_token);
        let token = NewToken::generate(unused_name("admin", &records), Grant::of(Rights::Admin), false)?;
        token.create(&admin, Some(&self.admin_token)).await.map(drop)
    }
}

/// The live tokens.
pub(super) async fn list_tokens(admin: &Admin) -> Result<Vec<TokenRecord>, Exit> {
    Ok(if let AccessReply::Tokens(records) = admin.access(AccessRequest::List).await? { records } else { Vec::new() })
}

/// A name for a new token. Someone may still use an older one whose file was moved away.
pub(super) fn unused_name(stem: &str, records: &[TokenRecord]) -> String {
    let mut names = std::iter::once(stem.to_string()).chain((2..=records.len() + 1).map(|number| format!("{stem}-{number}")));
    names.find(|name| records.iter().all(|record| record.name != *name)).unwrap_or_default()
}

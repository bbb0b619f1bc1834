//! `DIR/s3.env`: the variables that point S3 clients at a local cluster.

use super::security::{list_tokens, unused_name};
use crate::auth::{Grant, Rights};
use crate::cli::Exit;
use crate::cli::layout::quoted;
use crate::cli::private_file::NewFile;
use crate::cli::token::{self, NewToken};
use crate::client::{Admin, Connector};
use std::path::{Path, PathBuf};

/// The name of the access key. MinIO's client refuses one of fewer than three characters.
const ACCESS_KEY: &str = "s3-local";

pub(super) fn path(dir: &Path) -> PathBuf {
    dir.join("s3.env")
}

/// Writes the file for the listener at `address`, which uses TLS if there is a CA. It keeps the credentials while they are valid.
pub(super) async fn write_env(
    dir: &Path,
    address: &str,
    ca: Option<&Path>,
    peers: &[String],
    connector: &Connector,
) -> Result<(), Exit> {
    let admin = Admin::connect_to_any(peers, connector).await?;
    let path = path(dir);
    let old = std::fs::read_to_string(&path).unwrap_or_default();
    let value = |name: &str| old.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    let live = token::s3_access_keys(&admin).await?;

    let credentials = match (value("AWS_ACCESS_KEY_ID"), value("AWS_SECRET_ACCESS_KEY")) {
        (Some(key), Some(secret)) if live.iter().any(|name| name == key) => {
            format!("AWS_ACCESS_KEY_ID={key}\nAWS_SECRET_ACCESS_KEY={secret}")
        }
        _ => {
            let token = NewToken::generate(unused_name(ACCESS_KEY, &list_tokens(&admin).await?), Grant::of(Rights::Write), true)?;
            let (created, _) = token.create(&admin, None).await?;
            created.credentials()
        }
    };

    let scheme = if ca.is_some() { "https" } else { "http" };
    let mut text = format!("{credentials}\nAWS_REGION=us-east-1\nAWS_ENDPOINT_URL={scheme}://{address}\n");
    if let Some(ca) = ca {
        text += &format!("AWS_CA_BUNDLE={}\n", quoted(&std::path::absolute(ca).unwrap_or(ca.into()).display().to_string()));
    }

    if text == old {
        return Ok(());
    }
    let temporary = path.with_extension("env.new");
    let _ = std::fs::remove_file(&temporary);
    NewFile::private(&temporary, text.as_bytes())?.rename(&path)
}

//! `henge tls init`: makes a CA and peers' certificates.

pub(super) mod authority;
mod signer;

use super::layout::plural;
use super::{Exit, GlobalArgs, output};
use authority::{Authority, PEER_DAYS, Subject};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The flags of `henge tls`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Make a CA, unless --dir has one, and a certificate for each peer
    Init(Init),
}

#[derive(clap::Args, Debug)]
struct Init {
    /// A peer's advertised host, then any other names or IP addresses that clients use for it; localhost is always included
    #[arg(required = true, value_name = "HOST[,HOST...]")]
    peers: Vec<Subject>,
    /// Directory for ca.pem, ca.key, and each peer's HOST.pem and HOST.key
    #[arg(long, value_name = "DIR", default_value = "tls")]
    dir: PathBuf,
    /// How long the peers' certificates are valid
    #[arg(long, default_value_t = PEER_DAYS, value_parser = clap::value_parser!(u16).range(1..=3_650))]
    days: u16,
    /// Replace existing certificates of these peers, keeping their names
    #[arg(long)]
    renew: bool,
}

/// Writes the files and says how to use them.
pub fn run(Args { command: Command::Init(mut args) }: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let mut names = BTreeSet::new();
    for subject in &args.peers {
        let certificate = subject.files(&args.dir).certificate;
        if !names.insert(&subject.name) {
            return Err(Exit::new(Exit::USAGE, format!("{} is listed twice; each peer needs a host of its own", subject.name)));
        }
        if certificate.exists() && !args.renew {
            return Err(Exit::new(
                Exit::REFUSED,
                format!("{} exists; pass --renew to replace it; nothing was written", certificate.display()),
            ));
        }
    }

    if args.renew {
        for subject in &mut args.peers {
            if let Err(error) = subject.keep_certified_hosts(&args.dir) {
                output::eprint_line(format!(
                    "warning: {error}; there is nothing to renew, so {} gets only the names given",
                    subject.name
                ));
            }
        }
    }

    let (authority, is_new) = Authority::open_or_create(&args.dir)?;
    for (subject, files) in args.peers.iter().zip(authority.issue(&args.peers, args.days)?) {
        let [ca, certificate, key] = [&files.ca, &files.certificate, &files.key].map(|path| path.display().to_string());
        match global.json {
            true => output::print_line(json!({ "hosts": subject.hosts, "ca": ca, "cert": certificate, "key": key }))?,
            false => output::print_line(format!("{}: --tls-ca {ca} --tls-cert {certificate} --tls-key {key}", subject.name))?,
        }
    }

    output::eprint_lines(format!(
        "{} from the {} CA, valid for {}. Give each peer its three files, and clients only ca.pem.\n\
         Keep ca.key off the peers: it makes more peers.",
        plural(args.peers.len(), "certificate"),
        if is_new { "new" } else { "existing" },
        plural(args.days, "day")
    ));
    Ok(())
}

//! A certificate authority in a directory. Keys are ECDSA P-256, which every client supports.

use super::signer::Signer;
use crate::cli::Exit;
use crate::cli::private_file::NewFile;
use crate::server::{ServerTls, TlsFiles, data_dir};
use crate::transport::{TlsError, certificates, read_pem};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose};
use rustls::pki_types::ServerName;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, SystemTime};
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// The default validity of a peer's certificate, which is below the 825 days that Apple's systems accept.
pub(in crate::cli) const PEER_DAYS: u16 = 730;
const CA_DAYS: u16 = 7_300;
const DAY: Duration = Duration::from_secs(86_400);
/// Lets a command on the peer's own host use the default `--peer`.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

pub(in crate::cli) struct Authority {
    dir: PathBuf,
    /// The contents of ca.pem.
    bundle: Vec<u8>,
    signer: Signer,
}

/// A peer to certify.
#[derive(Clone, Debug)]
pub(in crate::cli) struct Subject {
    /// The name of its files.
    pub(in crate::cli) name: String,
    /// DNS names and IP addresses.
    pub(in crate::cli) hosts: Vec<String>,
}

impl Authority {
    /// Loads the CA in `dir`, or makes one. The flag is true for a new one.
    pub(in crate::cli) fn open_or_create(dir: &Path) -> Result<(Authority, bool), Exit> {
        let certificate = dir.join("ca.pem");
        let key = dir.join("ca.key");
        let is_new = !certificate.exists() && !key.exists();
        if is_new {
            data_dir::create(dir).map_err(|error| refused(format!("cannot create directory {}: {error}", dir.display())))?;
            let (certificate_pem, key_pem) = self_signed().map_err(generation_failed)?;
            let key_file = NewFile::private(&key, key_pem.as_bytes())?;
            let certificate_file = NewFile::public(&certificate, certificate_pem.as_bytes())?;
            key_file.keep();
            certificate_file.keep();
        }

        let unusable = |reason: String| {
            refused(format!("cannot use the CA in {}: {reason}; restore it, or use another directory", dir.display()))
        };
        let unreadable = |error: TlsError| unusable(error.to_string());
        let bundle = read_pem(&certificate).map_err(unreadable)?;
        let key = read_pem(&key).map_err(unreadable)?;
        let signer = Signer::new(&certificates("ca.pem", &bundle).map_err(unreadable)?, &key);
        let signer = signer.map_err(|error| unusable(error.to_string()))?;
        Ok((Authority { dir: dir.to_path_buf(), bundle, signer }, is_new))
    }

    /// Writes a new key and certificate for each peer, replacing any that it has. Nothing is written unless a peer would accept
    /// every one of them.
    pub(in crate::cli) fn issue(&self, subjects: &[Subject], days: u16) -> Result<Vec<TlsFiles>, Exit> {
        let mut verified = Vec::new();
        for subject in subjects {
            let (certificate, key) = self.sign(subject, days).map_err(generation_failed)?;
            let files = subject.files(&self.dir);
            let contents = [self.bundle.clone(), certificate.into(), key.into()];
            ServerTls::check(&files.certificate, &contents).map_err(|error| {
                refused(format!("the CA in {} cannot certify {}: {error}; nothing was written", self.dir.display(), subject.name))
            })?;
            verified.push((files, contents));
        }

        for (files, [_, certificate, key]) in &verified {
            // Both are complete before either is replaced.
            let temporary = || self.dir.join(format!(".henge-{:016x}.part", rand::random::<u64>()));
            let key = NewFile::private(&temporary(), key)?;
            let certificate = NewFile::public(&temporary(), certificate)?;
            key.rename(&files.key)?;
            certificate.rename(&files.certificate)?;
        }
        Ok(verified.into_iter().map(|(files, _)| files).collect())
    }

    fn sign(&self, subject: &Subject, days: u16) -> Result<(String, String), rcgen::Error> {
        let mut params = params(&subject.name, &subject.hosts, days)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // Python 3.13 and other strict verifiers need it.
        params.use_authority_key_identifier_extension = true;

        let key = KeyPair::generate()?;
        Ok((self.signer.sign(&params, &key)?, key.serialize_pem()))
    }
}

impl Subject {
    /// A peer on this machine.
    pub(in crate::cli) fn local(name: &str) -> Subject {
        Subject { name: name.to_string(), hosts: LOCAL_HOSTS.map(String::from).into() }
    }

    /// Adds the hosts of its certificate in `dir`, which clients may be using.
    pub(super) fn keep_certified_hosts(&mut self, dir: &Path) -> Result<(), TlsError> {
        let path = self.files(dir).certificate;
        let chain = certificates(&path.display().to_string(), &read_pem(&path)?)?;

        for host in chain.first().and_then(|leaf| certified_hosts(leaf)).unwrap_or_default() {
            if !self.hosts.contains(&host) {
                self.hosts.push(host);
            }
        }
        Ok(())
    }

    pub(in crate::cli) fn files(&self, dir: &Path) -> TlsFiles {
        let path = |extension| dir.join(format!("{}.{extension}", self.name));
        TlsFiles { ca: dir.join("ca.pem"), certificate: path("pem"), key: path("key") }
    }
}

/// Parses hosts separated by commas. The first names the files.
impl FromStr for Subject {
    type Err = String;

    fn from_str(text: &str) -> Result<Subject, String> {
        let mut hosts: Vec<String> =
            text.split(',').map(|host| host.trim().trim_matches(['[', ']']).to_ascii_lowercase()).collect();
        if let Some(invalid) = hosts.iter().find(|host| ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_err()) {
            return Err(format!("{invalid:?} is neither a DNS name nor an IP address; give a host without a port"));
        }

        let name = hosts[0].replace('*', "wildcard").replace(':', "-");
        if name == "ca" {
            return Err("its files would replace the CA's; list another of this peer's names first".into());
        }

        let local: Vec<_> = LOCAL_HOSTS.map(String::from).into_iter().filter(|local| !hosts.contains(local)).collect();
        hosts.extend(local);
        Ok(Subject { name, hosts })
    }
}

/// The DNS names and IP addresses in a DER certificate.
fn certified_hosts(certificate: &[u8]) -> Option<Vec<String>> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let names = &parsed.subject_alternative_name().ok()??.value.general_names;
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(Ipv4Addr::new(a, b, c, d).to_string()),
        GeneralName::IPAddress(octets) => Some(Ipv6Addr::from(<[u8; 16]>::try_from(octets).ok()?).to_string()),
        _ => None,
    };
    Some(names.iter().filter_map(host).collect())
}

fn self_signed() -> Result<(String, String), rcgen::Error> {
    // The suffix tells two CAs apart while one replaces the other.
    let mut params = params(&format!("henge CA {:08x}", rand::random::<u32>()), &[], CA_DAYS)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate()?;
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

fn params(name: &str, hosts: &[String], days: u16) -> Result<CertificateParams, rcgen::Error> {
    /// The limit of a common name (RFC 5280).
    const NAME_CHARS_MAX: usize = 64;

    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name.chars().take(NAME_CHARS_MAX).collect::<String>());

    let now = rcgen::date_time_ymd(1970, 1, 1) + SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    // Backdated, for machines whose clocks are behind.
    params.not_before = now - DAY / 24;
    params.not_after = now + DAY * days.into();
    Ok(params)
}

fn generation_failed(error: rcgen::Error) -> Exit {
    refused(format!("cannot generate a certificate: {error}"))
}

fn refused(message: String) -> Exit {
    Exit::new(Exit::REFUSED, message)
}

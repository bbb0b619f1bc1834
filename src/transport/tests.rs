//! TLS sockets on loopback. `tests/security` covers certificates and real peers.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, GeneralSubtree, IsCa, KeyPair, NameConstraints};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedProtocolVersion};
use std::io::ErrorKind;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

fn server_tls() -> ServerTls {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (ca, key) = (CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(), KeyPair::generate().unwrap());
    let certificate = CertificateParams::new(["127.0.0.1".into()]).unwrap().signed_by(&key, &ca).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let [ca, certificate, key] =
        [("ca", ca.pem()), ("cert", certificate.pem()), ("key", key.serialize_pem())].map(|(name, pem)| {
            std::fs::write(dir.join(name), pem).unwrap();
            dir.join(name)
        });
    ServerTls::load(TlsFiles { ca, certificate, key }, "127.0.0.1:1", false).unwrap()
}

async fn pair(tls: &ServerTls) -> (Socket, Socket) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accepting = async { accept(listener.accept().await.unwrap().0, Some(tls.native_config())).await };
    let (client, server) = tokio::join!(connect(&address, "127.0.0.1", Some(tls.dialler())), accepting);
    (client.unwrap(), server.unwrap())
}

#[tokio::test]
async fn every_byte_reported_as_written_arrives_without_a_flush() {
    let (mut client, server) = pair(&server_tls()).await;
    let data: Vec<u8> = (0..16 << 20).map(|index: u32| (index % 251) as u8).collect();
    let (mut written, mut received, mut blocked) = (0, Vec::new(), 0);
    while written < data.len() {
        match server.writer.try_write(&data[written..]) {
            Ok(bytes) => written += bytes,
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::WouldBlock);
                blocked += 1;
                while received.len() < written {
                    client.reader.read_buf(&mut received).await.unwrap();
                }
                server.writer.writable().await.unwrap();
            }
        }
    }
    drop(server);
    client.reader.read_to_end(&mut received).await.unwrap();
    assert!(blocked > 0 && received == data, "blocked {blocked} times, received {} bytes", received.len());
}

#[tokio::test]
async fn decrypted_input_stays_readable_and_a_half_closed_connection_still_answers() {
    let (mut client, mut server) = pair(&server_tls()).await;
    client.writer.write_all(b"abc").await.unwrap();
    let mut received = Vec::new();
    while received.len() < 3 {
        let mut byte = [0];
        server.reader.readable().await.unwrap();
        received.extend(server.reader.try_read_buf(&mut &mut byte[..]).map(|_| byte[0]));
    }
    client.writer.shutdown().await.unwrap();
    server.reader.read_to_end(&mut received).await.unwrap();
    server.writer.write_all(&received).await.unwrap();
    drop(server);
    client.reader.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, b"abcabc");
}

#[tokio::test]
async fn only_the_two_ends_of_a_session_share_its_binding_and_forged_input_is_an_error() {
    let tls = server_tls();
    let ((client, mut server), (other, _)) = (pair(&tls).await, pair(&tls).await);
    assert!(client.channel_binding() == server.channel_binding() && client.channel_binding() != other.channel_binding());
    assert!(server.is_certified() && server.verify_name("127.0.0.1:9").is_ok() && server.verify_name("db:9").is_err());
    client.tcp().try_write(&[&[0x17, 3, 3, 0, 32][..], &[7; 32]].concat()).unwrap();
    assert!(TlsError::of(&server.reader.read_u8().await.unwrap_err()).is_some());
}

#[test]
fn the_host_of_an_address_has_no_port_brackets_or_interface() {
    assert_eq!(["db:1", "10.0.0.1:1", "[::1]:1", "[fe80::1%2]:1", "db"].map(host_of), ["db", "10.0.0.1", "::1", "fe80::1", "db"]);
}

/// A certificate for 127.0.0.1 and its key, with the CA that clients trust. All are in PEM form.
struct Issued {
    ca: String,
    certificate: String,
    key: String,
}

impl Issued {
    /// `change` gets the parameters of the CA, and those of the certificate.
    fn by_ca(change: impl FnOnce(&mut CertificateParams, &mut CertificateParams)) -> Issued {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let mut leaf = CertificateParams::new(["127.0.0.1".into()]).unwrap();
        leaf.distinguished_name.push(DnType::CommonName, "127.0.0.1");
        change(&mut authority, &mut leaf);

        let ca = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        Issued { ca: ca.pem(), certificate: leaf.signed_by(&key, &ca).unwrap().pem(), key: key.serialize_pem() }
    }

    fn pinned(self) -> Issued {
        Issued { ca: self.certificate.clone(), ..self }
    }

    /// The diallers that complete a handshake with a server that has this certificate.
    async fn accepted_by(&self, version: &'static SupportedProtocolVersion) -> Vec<&'static str> {
        let key = identity::provider().key_provider.load_private_key(pem::private_key("key", self.key.as_bytes()).unwrap());
        let certified = CertifiedKey::new(certificates("certificate", self.certificate.as_bytes()).unwrap(), key.unwrap());
        let builder = ServerConfig::builder_with_provider(identity::provider()).with_protocol_versions(&[version]).unwrap();
        let config = Arc::new(builder.with_no_client_auth().with_cert_resolver(Arc::new(SingleCertAndKey::from(certified))));

        let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        std::fs::write(&file, &self.ca).unwrap();
        let loader = RedisTls { verification: Verification::Against(&file), identity: None, host: "127.0.0.1", name: None }.load();

        let mut diallers = Vec::new();
        for (dialler, tls) in [("peer", ClientTls::new(self.ca.as_bytes())), ("loader", loader)] {
            if can_connect(&tls.unwrap(), config.clone()).await {
                diallers.push(dialler);
            }
        }
        diallers
    }
}

async fn can_connect(tls: &ClientTls, config: Arc<ServerConfig>) -> bool {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accepting = async { accept(listener.accept().await.unwrap().0, Some(config)).await };
    let (client, _) = tokio::join!(connect(&address, "127.0.0.1", Some(tls)), accepting);
    client.is_ok()
}

#[tokio::test]
async fn only_the_loader_accepts_tls_1_2_a_common_name_or_a_pinned_ca_certificate() {
    let usual = Issued::by_ca(|_, _| {});
    assert_eq!(usual.accepted_by(&TLS13).await, ["peer", "loader"]);
    assert_eq!(usual.accepted_by(&TLS12).await, ["loader"]);

    let common_name = Issued::by_ca(|_, leaf| leaf.subject_alt_names.clear());
    assert_eq!(common_name.accepted_by(&TLS13).await, ["loader"]);
    let pinned = Issued::by_ca(|_, leaf| leaf.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)).pinned();
    assert_eq!(pinned.accepted_by(&TLS13).await, ["loader"]);
}

#[tokio::test]
async fn no_dialler_accepts_a_wrong_key_issuer_date_or_name() {
    let usual = || Issued::by_ca(|_, _| {});
    let other_names = CertificateParams::new(["other".into()]).unwrap().subject_alt_names;
    let constrained = Issued::by_ca(|authority, leaf| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("other".into())];
        authority.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        leaf.subject_alt_names.clear();
    });

    for (fault, issued) in [
        ("key", Issued { key: usual().key, ..usual().pinned() }),
        ("issuer", Issued { ca: usual().ca, ..usual() }),
        ("date", Issued::by_ca(|_, leaf| leaf.not_after = rcgen::date_time_ymd(2001, 1, 1)).pinned()),
        ("alternative name", Issued::by_ca(|_, leaf| leaf.subject_alt_names = other_names)),
        ("name constraint", constrained),
    ] {
        for version in [&TLS12, &TLS13] {
            assert!(issued.accepted_by(version).await.is_empty(), "{fault}, {version:?}");
        }
    }
}

#[tokio::test]
async fn the_loader_sends_the_given_name_as_sni() {
    let tls = RedisTls { verification: Verification::Skipped, identity: None, host: "127.0.0.1", name: Some("cache.test") };
    let tls = tls.load().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();

    let read_hello = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.shutdown().await.unwrap();
        let mut hello = Vec::new();
        stream.read_to_end(&mut hello).await.unwrap();
        hello
    };
    let (_, hello) = tokio::join!(connect(&address, "127.0.0.1", Some(&tls)), read_hello);
    assert!(String::from_utf8_lossy(&hello).contains("cache.test"));
}

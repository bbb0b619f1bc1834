//! TLS sockets on loopback. `tests/security` covers certificates and real peers.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::io::ErrorKind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

fn server_tls() -> ServerTls {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (ca, key) = (CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(), KeyPair::generate().unwrap());
    let certificate = CertificateParams::new(["127.0.0.1".into()]).unwrap().signed_by(&key, &ca).unwrap();
    let dir = std::env::temp_dir().join(format!("henge-transport-{:x}", rand::random::<u64>()));
    std::fs::create_dir(&dir).unwrap();
    let [ca, certificate, key] =
        [("ca", ca.pem()), ("cert", certificate.pem()), ("key", key.serialize_pem())].map(|(name, pem)| {
            std::fs::write(dir.join(name), pem).unwrap();
            dir.join(name)
        });
    let tls = ServerTls::load(TlsFiles { ca, certificate, key }, "127.0.0.1:1", false).unwrap();
    std::fs::remove_dir_all(dir).unwrap();
    tls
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

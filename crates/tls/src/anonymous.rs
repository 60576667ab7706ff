//! TLS 1.3 without certificates, for peers that share a secret.
//!
//! The server has a new key for each session, and the client accepts any. The session is therefore
//! private but not authenticated, until both ends have proved the secret over its [`SessionBinding`].
//! Somebody in the middle has two sessions with different bindings, and can pass on neither proof.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use aws_lc_rs::signature::Ed25519KeyPair;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs as provider,
    verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::AlwaysResolvesServerRawPublicKeys;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    ClientConfig, ConnectionCommon, DigitallySignedStruct, Error, PeerIncompatible, ServerConfig,
    SignatureScheme,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// rustls asks for 4 KiB at a time, which would take a system call each.
const READ_BYTES: usize = 128 << 10;
/// How much is encrypted for one write to the socket.
const WRITE_BYTES: usize = 256 << 10;

/// A value that only the two ends of one TLS session know: the `tls-exporter` of RFC 9266.
pub type SessionBinding = [u8; 32];

/// Performs the client side of the handshake.
///
/// # Errors
/// The connection fails, or the peer does not call [`accept_anonymous`].
pub async fn connect_anonymous<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
) -> io::Result<(client::TlsStream<BufReader<S>>, SessionBinding)> {
    let connector = TlsConnector::from(Arc::new(client_config().map_err(io::Error::other)?));
    // An address is not sent as a server name.
    let name = ServerName::from(Ipv4Addr::UNSPECIFIED);
    let stream = BufReader::with_capacity(READ_BYTES, stream);
    let mut stream = connector.connect(name, stream).await?;
    let binding = finish(stream.get_mut().1)?;
    Ok((stream, binding))
}

/// Performs the server side of the handshake.
///
/// # Errors
/// The connection fails, or the peer does not call [`connect_anonymous`].
pub async fn accept_anonymous<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
) -> io::Result<(server::TlsStream<BufReader<S>>, SessionBinding)> {
    let acceptor = TlsAcceptor::from(Arc::new(server_config().map_err(io::Error::other)?));
    let stream = BufReader::with_capacity(READ_BYTES, stream);
    let mut stream = acceptor.accept(stream).await?;
    let binding = finish(stream.get_mut().1)?;
    Ok((stream, binding))
}

fn finish<Data>(session: &mut ConnectionCommon<Data>) -> io::Result<SessionBinding> {
    session.set_buffer_limit(Some(WRITE_BYTES));
    session
        .export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None)
        .map_err(io::Error::other)
}

/// Prefers AES-128, which is the fastest cipher on processors with AES instructions.
fn crypto_provider() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: vec![
            provider::cipher_suite::TLS13_AES_128_GCM_SHA256,
            provider::cipher_suite::TLS13_AES_256_GCM_SHA384,
            provider::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        ..provider::default_provider()
    }
}

fn client_config() -> Result<ClientConfig, Error> {
    let provider = crypto_provider();
    let verifier = AnyKey(provider.signature_verification_algorithms);
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn server_config() -> Result<ServerConfig, Error> {
    let provider = crypto_provider();
    let generated = Ed25519KeyPair::generate().and_then(|pair| pair.to_pkcs8v1());
    let document = generated.map_err(|_| Error::FailedToGetRandomBytes)?;
    let der = PrivatePkcs8KeyDer::from(document.as_ref().to_vec());
    let key = provider.key_provider.load_private_key(der.into())?;
    let public = key.public_key().ok_or(Error::NoCertificatesPresented)?;
    let key = CertifiedKey::new(vec![public.to_vec().into()], key);
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(key.into())));
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Accepts any raw public key (RFC 7250) that has signed the handshake.
#[derive(Debug)]
struct AnyKey(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _key: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use tokio_rustls::rustls::ProtocolVersion;

    use super::*;

    async fn session() -> SessionBinding {
        let (near, far) = tokio::io::duplex(1 << 16);
        let both = tokio::try_join!(connect_anonymous(near), accept_anonymous(far));
        let ((client, ours), (_server, theirs)) = both.unwrap();
        let version = client.get_ref().1.protocol_version();
        assert_eq!((version, ours), (Some(ProtocolVersion::TLSv1_3), theirs));
        ours
    }

    #[tokio::test]
    async fn both_ends_get_a_binding_that_no_other_session_has() {
        assert_ne!(session().await, session().await);
    }
}

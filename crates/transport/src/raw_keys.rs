//! Mutual TLS 1.3 with raw public keys (RFC 7250). Each side knows the keys that it accepts, so
//! there are no certificates, names or dates.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
    PeerIncompatible, ServerConfig, SignatureScheme,
};

use crate::provider::provider;
use crate::secret::to_hex;
use crate::tls::without_resumption;

/// Size of a private key in bytes.
pub(crate) const SEED_BYTES: usize = 32;
/// Size of a public key in bytes, with the DER that names its algorithm.
pub(crate) const PUBLIC_BYTES: usize = 44;
/// DER that makes a seed an Ed25519 key in PKCS #8 (RFC 8410).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Private and public key for Ed25519.
#[derive(Clone, Debug)]
pub(crate) struct KeyPair(Arc<CertifiedKey>);

impl KeyPair {
    pub(crate) fn new(seed: &[u8; SEED_BYTES]) -> Self {
        let private = PrivatePkcs8KeyDer::from([PKCS8_HEAD, seed].concat());
        let signer = provider().key_provider.load_private_key(private.into());
        let signer = signer.expect("any 32 bytes are a key");
        let public = signer.public_key().expect("ring tells it").to_vec();
        Self(Arc::new(CertifiedKey::new(vec![public.into()], signer)))
    }

    pub(crate) fn public(&self) -> &[u8] {
        &self.0.cert[0]
    }
}

/// Settings of the side that dials.
#[derive(Clone)]
pub(crate) struct Dialling {
    pub(crate) config: Arc<ClientConfig>,
    /// Server name of the handshake. With raw keys, it asks for the expected one.
    pub(crate) name: ServerName<'static>,
}

impl Dialling {
    /// Shows the `own` key, and accepts only a listener with the public key `expected`.
    pub(crate) fn new(own: &KeyPair, expected: &[u8]) -> Self {
        let own = AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&own.0));
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("ring supports it")
            .dangerous()
            .with_custom_certificate_verifier(Accepted::new([expected]))
            .with_client_cert_resolver(Arc::new(own));
        config.resumption = Resumption::disabled();
        Self {
            config: Arc::new(config),
            name: ServerName::try_from(name_of(expected)).expect("it is a valid name"),
        }
    }
}

/// Returns the settings of a listener that has the `own` keys, and admits those of `callers`.
pub(crate) fn listening(own: &[KeyPair], callers: &[KeyPair]) -> Arc<ServerConfig> {
    let config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .expect("ring supports it")
        .with_client_cert_verifier(Accepted::new(callers.iter().map(KeyPair::public)))
        .with_cert_resolver(Arc::new(Shown(own.to_vec())));
    without_resumption(config)
}

fn name_of(public: &[u8]) -> String {
    format!("{}.quorate", to_hex(&public[PUBLIC_BYTES - 16..]))
}

/// Keys of a listener. It shows the one that the caller asks for, so that a caller needs only one
/// key while the secret is replaced.
#[derive(Debug)]
struct Shown(Vec<KeyPair>);

impl ResolvesServerCert for Shown {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_asked = |pair: &&KeyPair| hello.server_name() == Some(&name_of(pair.public()));
        // A caller with another secret refuses the first key, and so both sides learn the reason.
        let pair = self.0.iter().find(is_asked).or(self.0.first())?;
        Some(Arc::clone(&pair.0))
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }
}

/// Public keys that one side accepts.
#[derive(Debug)]
struct Accepted {
    keys: Vec<Vec<u8>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Accepted {
    fn new<'a>(keys: impl IntoIterator<Item = &'a [u8]>) -> Arc<Self> {
        Arc::new(Self {
            keys: keys.into_iter().map(<[u8]>::to_vec).collect(),
            algorithms: provider().signature_verification_algorithms,
        })
    }

    fn check_key(&self, shown: &[u8]) -> Result<(), Error> {
        if !self.keys.iter().any(|key| key == shown) {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(())
    }

    /// Checks that the other side has the private key. The public one is no secret.
    fn check_signature(
        &self,
        message: &[u8],
        key: &[u8],
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &key.into(), signature, &self.algorithms)
    }
}

/// The methods that the verifiers of both sides have.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.check_signature(message, key, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Accepted {
    verify_signatures!();

    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check_key(shown)?;
        Ok(ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for Accepted {
    verify_signatures!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_key(shown)?;
        Ok(ClientCertVerified::assertion())
    }
}

#[cfg(test)]
mod tests {
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    /// Returns `true` if both sides complete a handshake.
    async fn meet(listener: Arc<ServerConfig>, caller: Dialling) -> bool {
        let (near, far) = tokio::io::duplex(1 << 16);
        let accepted = TlsAcceptor::from(listener).accept(far);
        let dialled = TlsConnector::from(caller.config).connect(caller.name, near);
        let (accepted, dialled) = tokio::join!(accepted, dialled);
        accepted.is_ok() && dialled.is_ok()
    }

    #[tokio::test]
    async fn each_side_needs_the_private_key_that_the_other_expects() {
        let [host, client, other] = [1, 2, 3].map(|byte| KeyPair::new(&[byte; SEED_BYTES]));
        let mismatched = |shown: &KeyPair| {
            let signer = Arc::clone(&other.0.key);
            KeyPair(Arc::new(CertifiedKey::new(shown.0.cert.clone(), signer)))
        };
        for (listener, caller, is_accepted) in [
            (host.clone(), client.clone(), true),
            (other.clone(), client.clone(), false),
            (mismatched(&host), client.clone(), false),
            (host.clone(), other.clone(), false),
            (host.clone(), mismatched(&client), false),
        ] {
            let listener = listening(&[listener], std::slice::from_ref(&client));
            let caller = Dialling::new(&caller, host.public());
            assert_eq!(meet(listener, caller).await, is_accepted);
        }
    }
}

//! The crypto provider: `ring`, plus P-521 and ECDSA with SHA-512 from the `RustCrypto` crates.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::elliptic_curve::sec1::ToSec1Point;
use p521::pkcs8::{DecodePrivateKey, EncodePrivateKey};
use rustls::crypto::{
    ActiveKeyExchange, CryptoProvider, KeyProvider, SharedSecret, SupportedKxGroup,
    WebPkiSupportedAlgorithms, ring,
};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};

type SignatureVerifier = &'static dyn SignatureVerificationAlgorithm;

const P521_BYTES: usize = 66;

#[expect(
    deprecated,
    reason = "for lack of post-quantum key exchange; the other provider is a large C build"
)]
static RING_PROVIDER: LazyLock<CryptoProvider> = LazyLock::new(ring::default_provider);

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let WebPkiSupportedAlgorithms { all, mapping } =
        RING_PROVIDER.signature_verification_algorithms;
    let added = || {
        EXTRA_ECDSA_VERIFIERS
            .iter()
            .map(|it| (it.hash_algorithm.signature_scheme(), it as SignatureVerifier))
    };
    // List P-521 last, so that the peer prefers the faster algorithms of `ring`.
    let schemes =
        mapping.iter().copied().chain([(SignatureScheme::ECDSA_NISTP521_SHA512, &[][..])]);
    let mapping = schemes.map(|(scheme, own)| {
        let added = added().filter(|it| it.0 == scheme).map(|it| it.1);
        (scheme, &*own.iter().copied().chain(added).collect::<Vec<_>>().leak())
    });
    let mut provider = CryptoProvider {
        signature_verification_algorithms: WebPkiSupportedAlgorithms {
            all: all.iter().copied().chain(added().map(|it| it.1)).collect::<Vec<_>>().leak(),
            mapping: mapping.collect::<Vec<_>>().leak(),
        },
        key_provider: &KeyLoader,
        ..RING_PROVIDER.clone()
    };
    provider.kx_groups.push(&P521Group);
    Arc::new(provider)
});

/// Returns the crypto provider used for all TLS connections.
pub fn crypto_provider() -> Arc<CryptoProvider> {
    PROVIDER.clone()
}

pub(crate) fn signature_algorithms() -> &'static WebPkiSupportedAlgorithms {
    &PROVIDER.signature_verification_algorithms
}

/// The verifiers that `ring` lacks. P-521 is first, because TLS 1.3 tries only a scheme's first verifier.
static EXTRA_ECDSA_VERIFIERS: [Ecdsa; 5] = [
    Ecdsa { curve: Curve::P521, hash_algorithm: Hash::Sha512 },
    Ecdsa { curve: Curve::P521, hash_algorithm: Hash::Sha384 },
    Ecdsa { curve: Curve::P521, hash_algorithm: Hash::Sha256 },
    Ecdsa { curve: Curve::P384, hash_algorithm: Hash::Sha512 },
    Ecdsa { curve: Curve::P256, hash_algorithm: Hash::Sha512 },
];

#[derive(Debug)]
struct Ecdsa {
    curve: Curve,
    hash_algorithm: Hash,
}

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Clone, Copy, Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Hash {
    /// Returns the signature scheme under which TLS 1.2 uses this hash, with any curve.
    const fn signature_scheme(self) -> SignatureScheme {
        match self {
            Self::Sha256 => SignatureScheme::ECDSA_NISTP256_SHA256,
            Self::Sha384 => SignatureScheme::ECDSA_NISTP384_SHA384,
            Self::Sha512 => SignatureScheme::ECDSA_NISTP521_SHA512,
        }
    }

    /// Hashes `message`, left-padded with zeros to 64 bytes, because the P-521 verifier rejects a 32-byte digest.
    fn padded_digest(self, message: &[u8]) -> [u8; 64] {
        let mut digest = [0; 64];
        match self {
            Self::Sha256 => digest[32..].copy_from_slice(&Sha256::digest(message)),
            Self::Sha384 => digest[16..].copy_from_slice(&Sha384::digest(message)),
            Self::Sha512 => digest.copy_from_slice(&Sha512::digest(message)),
        }
        digest
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let digest = self.hash_algorithm.padded_digest(message);
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                    key.verify_prehash(&digest, &$curve::ecdsa::Signature::from_der(signature)?)
                })
            };
        }
        let verified = match self.curve {
            Curve::P256 => verify!(p256),
            Curve::P384 => verify!(p384),
            Curve::P521 => verify!(p521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.curve {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.hash_algorithm {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

#[derive(Debug)]
struct KeyLoader;

impl KeyProvider for KeyLoader {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        macro_rules! secret {
            ($curve:ident) => {
                match &der {
                    PrivateKeyDer::Sec1(_) => {
                        $curve::SecretKey::from_sec1_der(der.secret_der()).ok()
                    }
                    _ => $curve::SecretKey::from_pkcs8_der(der.secret_der()).ok(),
                }
            };
        }
        RING_PROVIDER.key_provider.load_private_key(der.clone_key()).or_else(|error| {
            // `ring` requires an EC private key to include the optional public key, which Java omits. Re-encoding adds it.
            let whole = (secret!(p256).and_then(|it| it.to_pkcs8_der().ok()))
                .or_else(|| secret!(p384)?.to_pkcs8_der().ok());
            match whole {
                Some(whole) => RING_PROVIDER
                    .key_provider
                    .load_private_key(PrivateKeyDer::Pkcs8(whole.as_bytes().to_vec().into())),
                None => Ok(Arc::new(P521Key(secret!(p521).ok_or(error)?.into()))),
            }
        })
    }
}

#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::Signature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

/// The P-521 key exchange. TLS 1.2 servers present a P-521 certificate only to clients that offer it (RFC 8422, 5.1).
#[derive(Debug)]
struct P521Group;

impl SupportedKxGroup for P521Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut bytes = p521::elliptic_curve::zeroize::Zeroizing::new([0; P521_BYTES]);
        RING_PROVIDER.secure_random.fill(&mut *bytes)?;
        // Truncate the random bytes to 521 bits. The result is an invalid key with a probability of only 2^-260.
        bytes[0] &= 1;
        let secret =
            p521::SecretKey::from_slice(&*bytes).map_err(|_| Error::FailedToGetRandomBytes)?;
        let public_key = secret.public_key().to_sec1_point(false).as_bytes().to_vec();
        Ok(Box::new(P521Exchange { secret, public_key }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct P521Exchange {
    secret: p521::SecretKey,
    public_key: Vec<u8>,
}

impl ActiveKeyExchange for P521Exchange {
    fn complete(self: Box<Self>, peer_key: &[u8]) -> Result<SharedSecret, Error> {
        // TLS allows only uncompressed points, which have the same length as the local public key.
        let point = p521::PublicKey::from_sec1_bytes(peer_key).ok();
        let point = point.filter(|_| peer_key.len() == self.public_key.len());
        let point = point.ok_or(PeerMisbehaved::InvalidKeyShare)?;
        let shared = p521::ecdh::diffie_hellman(self.secret.to_nonzero_scalar(), point.as_affine());
        Ok(shared.raw_secret_bytes()[..].into())
    }

    fn pub_key(&self) -> &[u8] {
        &self.public_key
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

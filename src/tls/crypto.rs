//! The cryptography: `ring`, and from the `RustCrypto` crates what it lacks, which is P-521 and ECDSA with SHA-512.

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

type Verifier = &'static dyn SignatureVerificationAlgorithm;

/// Bytes of a number of P-521.
const P521_BYTES: usize = 66;

#[expect(
    deprecated,
    reason = "for lack of post-quantum key exchange; the other provider is a large C build"
)]
static RING: LazyLock<CryptoProvider> = LazyLock::new(ring::default_provider);

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let WebPkiSupportedAlgorithms { all, mapping } = RING.signature_verification_algorithms;
    let added = || ECDSA.iter().map(|it| (it.hash.scheme(), it as Verifier));
    // Last, so that the other side chooses what `ring` computes faster if it can.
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
        key_provider: &Keys,
        ..RING.clone()
    };
    provider.kx_groups.push(&P521Group);
    Arc::new(provider)
});

/// The cryptography behind all of Sunstar's TLS.
pub fn provider() -> Arc<CryptoProvider> {
    PROVIDER.clone()
}

pub(crate) fn algorithms() -> &'static WebPkiSupportedAlgorithms {
    &PROVIDER.signature_verification_algorithms
}

/// P-521 comes first: TLS 1.3 takes the first verifier of a scheme, and only TLS 1.2 tries the others.
static ECDSA: [Ecdsa; 5] = [
    Ecdsa { curve: Curve::P521, hash: Hash::Sha512 },
    Ecdsa { curve: Curve::P521, hash: Hash::Sha384 },
    Ecdsa { curve: Curve::P521, hash: Hash::Sha256 },
    Ecdsa { curve: Curve::P384, hash: Hash::Sha512 },
    Ecdsa { curve: Curve::P256, hash: Hash::Sha512 },
];

#[derive(Debug)]
struct Ecdsa {
    curve: Curve,
    hash: Hash,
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
    /// The scheme under which TLS 1.2 uses it, with any curve.
    const fn scheme(self) -> SignatureScheme {
        match self {
            Self::Sha256 => SignatureScheme::ECDSA_NISTP256_SHA256,
            Self::Sha384 => SignatureScheme::ECDSA_NISTP384_SHA384,
            Self::Sha512 => SignatureScheme::ECDSA_NISTP521_SHA512,
        }
    }

    /// As 64 bytes. Zeros in front do not change the number, and the verifier for P-521 refuses 32 bytes as too few.
    fn of(self, message: &[u8]) -> [u8; 64] {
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
        let digest = self.hash.of(message);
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
        match self.hash {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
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
        RING.key_provider.load_private_key(der.clone_key()).or_else(|error| {
            // `ring` demands the optional public point, which Java leaves out. Encoding the key again adds it.
            let whole = (secret!(p256).and_then(|it| it.to_pkcs8_der().ok()))
                .or_else(|| secret!(p384)?.to_pkcs8_der().ok());
            match whole {
                Some(whole) => RING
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

/// Under TLS 1.2, a server shows a P-521 certificate only to clients that offer this key exchange (RFC 8422, 5.1).
#[derive(Debug)]
struct P521Group;

impl SupportedKxGroup for P521Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut bytes = p521::elliptic_curve::zeroize::Zeroizing::new([0; P521_BYTES]);
        RING.secure_random.fill(&mut *bytes)?;
        // Of the numbers with 521 bits, one in 2^260 is no valid key.
        bytes[0] &= 1;
        let secret =
            p521::SecretKey::from_slice(&*bytes).map_err(|_| Error::FailedToGetRandomBytes)?;
        let public = secret.public_key().to_sec1_point(false).as_bytes().to_vec();
        Ok(Box::new(P521Exchange { secret, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct P521Exchange {
    secret: p521::SecretKey,
    public: Vec<u8>,
}

impl ActiveKeyExchange for P521Exchange {
    fn complete(self: Box<Self>, theirs: &[u8]) -> Result<SharedSecret, Error> {
        // TLS allows only the uncompressed form, which has the length of our own.
        let point = p521::PublicKey::from_sec1_bytes(theirs).ok();
        let point = point.filter(|_| theirs.len() == self.public.len());
        let point = point.ok_or(PeerMisbehaved::InvalidKeyShare)?;
        let shared = p521::ecdh::diffie_hellman(self.secret.to_nonzero_scalar(), point.as_affine());
        Ok(shared.raw_secret_bytes()[..].into())
    }

    fn pub_key(&self) -> &[u8] {
        &self.public
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

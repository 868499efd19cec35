//! The errors of TLS in the words of an operator.

use rustls::pki_types::UnixTime;
use rustls::{
    AlertDescription as Alert, CertificateError, Error, InvalidMessage, PeerIncompatible,
};

// The remedies for these differ between servers and client commands.
pub(crate) const CERTIFICATE_REQUIRED: &str = "the server requires a client certificate";
pub(crate) const UNTRUSTED: &str = "is not signed by a trusted CA";
pub(crate) const NAMES: &str = "its subjectAltName has";

/// The keys that ring can use.
pub(crate) const KEYS: &str = "RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519";

/// Returns what is wrong, and the remedy if that is not obvious.
pub(crate) fn explain(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(fault) => return format!("the certificate {}", describe(fault)),
        Error::NoCertificatesPresented => {
            return format!(
                "the client has sent no certificate, which tls-auth-clients or tls-metrics requires; if it has one, \
                 its key must be {KEYS}"
            );
        }
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon
            | PeerIncompatible::NoKxGroupsInCommon
            | PeerIncompatible::NoSignatureSchemesInCommon,
        )
        | Error::AlertReceived(Alert::HandshakeFailure) => {
            return format!(
                "the two ends have no algorithms in common: both need ECDHE by X25519, P-256 or P-384, with AES-GCM \
                 or ChaCha20 as tls-ciphers and tls-ciphersuites allow, and keys that are {KEYS}"
            );
        }
        Error::PeerIncompatible(
            PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        )
        | Error::AlertReceived(Alert::ProtocolVersion) => {
            "the two ends have no version of TLS in common: both need 1.2 or 1.3, as tls-protocols allows"
        }
        Error::AlertReceived(Alert::CertificateRequired) => CERTIFICATE_REQUIRED,
        Error::AlertReceived(Alert::CertificateExpired) => {
            "the other end says that our certificate has expired"
        }
        Error::AlertReceived(Alert::UnknownCA) => {
            "the other end does not trust the CA of our certificate"
        }
        Error::AlertReceived(
            Alert::BadCertificate | Alert::UnsupportedCertificate | Alert::CertificateUnknown,
        ) => "the other end refuses our certificate: see its log",
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the other end does not speak TLS on this port"
        }
        other => return other.to_string(),
    };
    text.to_owned()
}

fn describe(fault: &CertificateError) -> String {
    let text = match (fault, cause(fault)) {
        (CertificateError::ExpiredContext { not_after, .. }, _) => {
            return format!("has expired, at {}", date(*not_after));
        }
        (CertificateError::NotValidYetContext { not_before, .. }, _) => {
            return format!("is not valid before {}", date(*not_before));
        }
        (CertificateError::NotValidForNameContext { expected, presented }, _) => {
            let (name, names) = (expected.to_str(), presented.join(", "));
            return format!("does not match the name {name}: {NAMES} [{names}]");
        }
        (CertificateError::Expired, _) => "has expired",
        (CertificateError::UnknownIssuer, _) => UNTRUSTED,
        (CertificateError::BadSignature, _) => {
            return format!(
                "{UNTRUSTED}: one of that name has another key, or an RSA key of less than 2048 bits"
            );
        }
        (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
            return format!(
                "{UNTRUSTED}, or is marked as a CA itself: trust it directly, or issue it with CA:FALSE"
            );
        }
        (
            CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id: id,
                ..
            },
            _,
        ) => {
            return format!(
                "or one of its issuers is signed with {}, which is not supported: sign it again with SHA-256 and \
                 the default padding (openssl -sha256, without -sigopt), by a key that is {KEYS}",
                signature_name(id)
            );
        }
        (CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }, _) => {
            return format!("or one of its issuers has a key that is not supported: use {KEYS}");
        }
        (CertificateError::InvalidPurposeContext { required, .. }, _) => {
            return format!(
                "or one of its issuers has an extendedKeyUsage without {required}: issue it again with that"
            );
        }
        (_, Some(webpki::Error::EndEntityUsedAsCa)) => {
            "has an issuer that is not marked as a CA: issue that again with basicConstraints CA:TRUE"
        }
        (_, Some(webpki::Error::UnsupportedCriticalExtension)) => {
            "or one of its issuers has a critical extension that is not supported, such as certificatePolicies: issue \
             it again without `critical` there"
        }
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            "is of X.509 version 1: issue it again with an extension, such as subjectAltName"
        }
        (CertificateError::BadEncoding, _) => "is damaged",
        _ => return format!("is not valid: {fault}"),
    };
    text.to_owned()
}

/// Names an algorithm by the beginning of its identifier: the tag and length of an OID, and that.
fn signature_name(id: &[u8]) -> &'static str {
    match id {
        [6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 4, ..] => "ECDSA and SHA-512",
        [6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 1, ..]
        | [6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 14, ..] => "SHA-224",
        [6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1, ..]
        | [6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5, ..] => "SHA-1",
        [6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10, ..] => {
            "RSA-PSS and a salt of another length than its digest"
        }
        [6, 3, 0x2b, 0x65, 0x71, ..] => "Ed448",
        _ => "a rare algorithm",
    }
}

/// Returns the reason behind a fault for which rustls has no name.
pub(super) fn cause(fault: &CertificateError) -> Option<&webpki::Error> {
    if let CertificateError::Other(other) = fault { other.0.downcast_ref() } else { None }
}

fn date(time: UnixTime) -> String {
    chrono::DateTime::from_timestamp(time.as_secs() as i64, 0).unwrap_or_default().to_string()
}

//! The errors of TLS in the words of an operator.

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};

// The remedies for these differ between servers and client commands.
pub(crate) const CERTIFICATE_REQUIRED: &str = "the server requires a client certificate";
pub(crate) const UNTRUSTED: &str = "is not signed by a trusted CA";

/// Returns what is wrong, and the remedy if that is not obvious.
pub(crate) fn explain(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(fault) => return format!("the certificate {}", describe(fault)),
        Error::NoCertificatesPresented => {
            "the client has sent no certificate, which tls-auth-clients or tls-metrics requires"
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
            return format!("does not match the name {name}: its subjectAltName has [{names}]");
        }
        (CertificateError::Expired, _) => "has expired",
        (CertificateError::UnknownIssuer | CertificateError::BadSignature, _)
        | (_, Some(webpki::Error::CaUsedAsEndEntity)) => UNTRUSTED,
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            "is of X.509 version 1: issue it again with an extension, such as subjectAltName"
        }
        (CertificateError::BadEncoding, _) => "is damaged",
        _ => return format!("is not valid: {fault}"),
    };
    text.to_owned()
}

/// Returns the reason behind a fault for which rustls has no name.
pub(super) fn cause(fault: &CertificateError) -> Option<&webpki::Error> {
    if let CertificateError::Other(other) = fault { other.0.downcast_ref() } else { None }
}

fn date(time: UnixTime) -> String {
    chrono::DateTime::from_timestamp(time.as_secs() as i64, 0).unwrap_or_default().to_string()
}

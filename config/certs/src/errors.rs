//! Describes TLS failures in terms of what an operator can change.
use rustls::{AlertDescription, CertificateError, InvalidMessage};
use std::error::Error;
use std::path::PathBuf;

/// A certificate or key that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} {problem}", path.display())]
pub struct TlsError {
    pub path: PathBuf,
    /// Continues a sentence that begins with the file's name.
    pub problem: String,
}

/// Describes the TLS failure among the causes of `error`, if there is one.
#[must_use]
pub fn explain(error: &(dyn Error + 'static)) -> Option<String> {
    let cause = tls_cause(error)?;
    if let Some(why) = rejection(cause) {
        return Some(why);
    }
    Some(match cause {
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it does not use TLS".to_owned()
        }
        other => format!("TLS failed: {}", shortened(other)),
    })
}

/// Returns whether either side rejected the other's certificate. If so, no request was served.
#[must_use]
pub fn is_rejection(error: &(dyn Error + 'static)) -> bool {
    tls_cause(error).and_then(rejection).is_some()
}

fn tls_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    // The `source` of an I/O error skips the error that it wraps.
    let wrapped = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    match wrapped {
        Some(inner) => tls_cause(inner),
        None => error.downcast_ref().or_else(|| tls_cause(error.source()?)),
    }
}

fn rejection(error: &rustls::Error) -> Option<String> {
    let ours = |why| format!("it rejected our certificate, which {why}");
    Some(match error {
        rustls::Error::InvalidCertificate(_) => format!("its certificate {}", defect(error)),
        rustls::Error::NoCertificatesPresented => "it has no certificate".to_owned(),
        rustls::Error::AlertReceived(alert) => match alert {
            AlertDescription::UnknownCA => ours("comes from an authority that it does not trust"),
            AlertDescription::CertificateExpired => ours("has expired or is not valid yet"),
            AlertDescription::UnsupportedCertificate => ours("is not meant for this use"),
            AlertDescription::CertificateRequired => {
                "it requires a certificate, so this may be the node port; use the HTTP port"
                    .to_owned()
            }
            AlertDescription::DecryptError => ours("has an invalid signature"),
            AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
                ours("is invalid; the node's log says why")
            }
            _ => return None,
        },
        _ => return None,
    })
}

/// Continues a sentence about a certificate that has failed a check.
#[must_use]
pub fn defect(error: &rustls::Error) -> String {
    use CertificateError as Defect;
    let text = match error {
        rustls::Error::InvalidCertificate(defect) => match defect {
            Defect::Expired | Defect::ExpiredContext { .. } => "has expired",
            Defect::NotValidYet | Defect::NotValidYetContext { .. } => {
                "is not valid yet; check the clocks"
            }
            Defect::UnknownIssuer | Defect::BadSignature => {
                "was not signed by an authority in ca.crt"
            }
            Defect::ApplicationVerificationFailure => "is from another cluster than the join token",
            Defect::NotValidForName | Defect::NotValidForNameContext { .. } => {
                "does not name its host"
            }
            Defect::InvalidPurpose | Defect::InvalidPurposeContext { .. } => {
                "is not meant for this use: a client needs clientAuth, and a node also serverAuth"
            }
            // rustls has no variant for this error of its verifier.
            Defect::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => {
                "is marked as an authority; issue it with basicConstraints=CA:FALSE"
            }
            other => return format!("is invalid: {}", shortened(other)),
        },
        other => return format!("is invalid: {}", shortened(other)),
    };
    text.to_owned()
}

/// Some errors quote a certificate, which a stranger can make very large.
fn shortened(error: &impl std::fmt::Display) -> String {
    error.to_string().chars().take(200).collect()
}

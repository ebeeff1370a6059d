//! Converts certificate authorities between protobuf and their definitions.

use bytes::Bytes;
use drover_base::credentials::certificate::{Thumbprints, Unfit};
use drover_base::tls::pem;
use drover_core::definitions::{Authority, CERTIFICATE_BYTES_MAX, Possession};
use drover_core::device::Status;
use drover_core::document::Object;
use drover_core::documents::{members, text};
use drover_proto::admin;
use prost_types::Timestamp;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::time::ASN1Time;

use crate::status::Invalid;

/// The document of a new authority. Text that is not one certificate stays as it is, so that the refusal is that of any put.
pub(crate) fn document(pem: &str) -> Object {
    let Ok(certificate) = certificate(pem) else { return members([("certificate", text(pem))]) };
    let possession = Possession::Unproven { code: String::new() };
    let mut document = Authority { certificate, possession, status: Status::Enabled }.document();
    document.remove(Authority::CODE);
    document
}

/// The one certificate of a PEM text. A chain is refused, because its other certificates would have no effect.
pub(crate) fn certificate(pem: &str) -> Result<Bytes, Invalid> {
    let mut certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    let (Some(Ok(certificate)), None) = (certificates.next(), certificates.next()) else {
        return Err(invalid("give one certificate, as PEM"));
    };
    if certificate.len() > CERTIFICATE_BYTES_MAX {
        return Err(invalid(format!("a certificate has at most {CERTIFICATE_BYTES_MAX} bytes")));
    }
    Ok(Bytes::copy_from_slice(&certificate))
}

pub(crate) fn unfit(unfit: &Unfit) -> Invalid {
    invalid(unfit)
}

fn invalid(problem: impl std::fmt::Display) -> Invalid {
    Invalid::new("certificate_pem", problem)
}

pub(crate) fn answer(name: &str, authority: &Authority) -> admin::Authority {
    let code = match &authority.possession {
        Possession::Unproven { code } => code.clone(),
        Possession::Proven => String::new(),
    };
    // The certificate was parsed before it was registered, so this does not fail.
    let parsed = X509Certificate::from_der(&authority.certificate).map(|(_, parsed)| parsed).ok();
    let validity = parsed.as_ref().map(|parsed| parsed.validity());
    admin::Authority {
        name: name.to_owned(),
        certificate_pem: pem(&authority.certificate),
        verified: authority.possession == Possession::Proven,
        verification_code: code,
        enabled: authority.status == Status::Enabled,
        subject: parsed.as_ref().map(|parsed| parsed.subject().to_string()).unwrap_or_default(),
        sha256_thumbprint: Thumbprints::of(&authority.certificate).sha256,
        not_before: validity.map(|validity| timestamp(validity.not_before)),
        not_after: validity.map(|validity| timestamp(validity.not_after)),
    }
}

fn timestamp(time: ASN1Time) -> Timestamp {
    Timestamp { seconds: time.timestamp(), nanos: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_shown_as_it_was_given_and_a_chain_is_refused() {
        let made = rcgen::generate_simple_self_signed(vec!["ca".to_owned()]).expect("made");
        let given = made.cert.pem().replace("\r\n", "\n");
        let der = certificate(&given).expect("one certificate");
        assert_eq!(pem(&der), given);
        assert!(certificate(&format!("{given}{given}")).is_err());
        assert!(certificate("").is_err());
        assert!(certificate("nonsense").is_err());
    }
}

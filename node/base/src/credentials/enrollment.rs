//! Authentication of devices that register by themselves, against the enrollments (Azure: Device Provisioning Service).
//!
//! An enrollment of the device itself counts first, and blocks its groups even while it is disabled. Otherwise the
//! credential leads to the group: by a key that was derived from the group's, by a claim certificate or the one that the device got for it,
//! or by the authority that signed the certificate.

use std::sync::Arc;

use drover_core::definitions::{
    Attestation, Authority, Definition, EnrollmentGroup, GroupAttestation, Possession, Terms, Tpm,
    Trust,
};
use drover_core::device::{Authentication, Device, Key, Status};
use drover_core::ids::DeviceId;
use drover_core::provisioning::{EnrollmentName, RegistrationId};
use rustls_pki_types::CertificateDer;

use super::certificate::{self, Thumbprints};
use super::{Denied, Grant, Presented, Token, keys, unexpired};
use crate::tls::{common_name, issuer};

/// The challenge for a TPM changes this often, in seconds. The one before is accepted, too.
const CHALLENGE_PERIOD_S: u64 = 300;

/// The id scope and the registration id that a client claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applicant {
    pub scope: String,
    pub id: RegistrationId,
}

/// What an applicant is checked against.
#[derive(Clone, Copy)]
pub struct Enrollments<'a> {
    /// The enrollment of this registration id, if there is one.
    pub own: Option<&'a Arc<Definition>>,
    pub groups: &'a [Arc<Definition>],
    /// Has the authorities that groups name.
    pub trust: &'a Trust,
    /// Finds an issuer by its name.
    pub issuer: &'a dyn Fn(&str) -> Option<Arc<Definition>>,
}

/// An enrollment that admits the applicant.
#[derive(Debug, Clone, PartialEq)]
pub struct Admission {
    /// The id that the credential proves, and not another spelling of it: devices of the hub differ by case.
    pub device: DeviceId,
    pub enrollment: EnrollmentName,
    pub proof: Proof,
    pub terms: Terms,
}

/// What the applicant has shown.
#[derive(Debug, Clone, PartialEq)]
pub enum Proof {
    /// A credential that it can also use at its hub.
    Credential(Authentication),
    /// It has answered the challenge for this TPM.
    Tpm(Tpm),
    /// The claim certificate of a group. It proves no id: all devices of the group have it.
    Claim,
    /// A certificate that it got for a claim certificate. `key` is the digest of its public key.
    Issued { credential: Authentication, key: String },
}

/// The key that only this TPM can unwrap at this time. The device proves that it has by signing its token with it.
pub fn challenge(tpm: &Tpm, now_s: u64) -> Key {
    let (period, endorsement) = (now_s / CHALLENGE_PERIOD_S, hex::encode(&tpm.endorsement_key));
    derive_key(&tpm.challenge_key, &format!("{period}/{endorsement}"))
}

/// Checks the credential of an applicant. A disabled enrollment is named only to those who have proved who they are.
pub fn verify_applicant(
    applicant: &Applicant,
    enrollments: Enrollments<'_>,
    presented: Presented<'_>,
    now_s: u64,
) -> Result<Admission, Denied> {
    let admission = match enrollments.own {
        Some(own) => by_itself(applicant, own, presented, now_s)?,
        None => by_group(applicant, enrollments, presented, now_s)?,
    };
    let Terms { id_scope, status, .. } = &admission.terms;
    if id_scope.as_ref().is_some_and(|scope| *scope != applicant.scope) {
        return Err(Denied::OtherScope);
    }
    match status {
        Status::Enabled => Ok(admission),
        Status::Disabled => Err(Denied::Disabled),
    }
}

fn by_itself(
    applicant: &Applicant,
    definition: &Definition,
    presented: Presented<'_>,
    now_s: u64,
) -> Result<Admission, Denied> {
    let enrollment = definition.enrollment().ok_or(Denied::NotEnrolled)?;
    let proof = match &enrollment.attestation {
        Attestation::Credential(credential) => {
            check_credential(applicant, credential, presented, now_s)?;
            Proof::Credential(credential.clone())
        }
        Attestation::Tpm(tpm) => {
            let times = [now_s, now_s.saturating_sub(CHALLENGE_PERIOD_S)];
            let [primary, secondary] = times.map(|time| challenge(tpm, time));
            let challenges = Authentication::Sas { primary, secondary };
            check_credential(applicant, &challenges, presented, now_s)?;
            Proof::Tpm(tpm.clone())
        }
    };
    let device = match &enrollment.device {
        Some(device) => device.clone(),
        None => definition.name.parse().map_err(|_| Denied::NotEnrolled)?,
    };
    Ok(Admission {
        device,
        enrollment: EnrollmentName { name: definition.name.clone(), is_group: false },
        proof,
        terms: enrollment.terms.clone(),
    })
}

fn check_credential(
    applicant: &Applicant,
    credential: &Authentication,
    presented: Presented<'_>,
    now_s: u64,
) -> Result<(), Denied> {
    match credential {
        Authentication::Sas { primary, secondary } => {
            let token = read_token(applicant, presented.token, now_s)?;
            if !token.is_signed_by_either(primary.as_bytes(), secondary.as_bytes()) {
                return Err(Denied::WrongSignature);
            }
        }
        Authentication::SelfSigned { primary, secondary } => {
            let own = presented.certificates.first().ok_or(Denied::OtherAuthentication)?;
            let thumbprints = Thumbprints::of(own);
            if ![primary, secondary].into_iter().flatten().any(|known| thumbprints.include(known)) {
                return Err(Denied::OtherCertificate);
            }
            certificate::until_s(&certificate::parse(own)?, now_s)?;
        }
        Authentication::CertificateAuthority { .. }
        | Authentication::None
        | Authentication::Password(_)
        | Authentication::Token(_)
        | Authentication::Shared { .. } => return Err(Denied::OtherAuthentication),
    }
    Ok(())
}

fn by_group(
    applicant: &Applicant,
    enrollments: Enrollments<'_>,
    presented: Presented<'_>,
    now_s: u64,
) -> Result<Admission, Denied> {
    let Vouched { device, name, terms, proof } = if presented.token.is_empty() {
        by_certificate(applicant, enrollments, presented.certificates, now_s)?
    } else {
        by_derived_key(applicant, enrollments, presented.token, now_s)?
    };
    let enrollment = EnrollmentName { name: name.to_owned(), is_group: true };
    Ok(Admission { device, enrollment, proof, terms: terms.clone() })
}

/// A device of a group.
struct Vouched<'a> {
    device: DeviceId,
    name: &'a str,
    terms: &'a Terms,
    proof: Proof,
}

fn groups(enrollments: Enrollments<'_>) -> impl Iterator<Item = (&str, &EnrollmentGroup)> {
    let groups = enrollments.groups.iter();
    groups.filter_map(|group| Some((group.name.as_str(), group.enrollment_group()?)))
}

/// The token does not name its group, so the keys of all of them are tried.
fn by_derived_key<'a>(
    applicant: &Applicant,
    enrollments: Enrollments<'a>,
    token: &[u8],
    now_s: u64,
) -> Result<Vouched<'a>, Denied> {
    let token = read_token(applicant, token, now_s)?;
    // Tools derive keys from ids in lower case, devices from the id as they write it.
    let as_written = applicant.id.as_str().to_owned();
    let folded = Some(applicant.id.folded()).filter(|folded| *folded != as_written);
    for id in [Some(as_written), folded].into_iter().flatten() {
        for (name, group) in groups(enrollments) {
            let GroupAttestation::Keys { primary, secondary } = &group.attestation else {
                continue;
            };
            let [primary, secondary] = [primary, secondary].map(|key| derive_key(key, &id));
            if token.is_signed_by_either(primary.as_bytes(), secondary.as_bytes()) {
                let device = id.parse().map_err(|_| Denied::NotEnrolled)?;
                let proof = Proof::Credential(Authentication::Sas { primary, secondary });
                return Ok(Vouched { device, name, terms: &group.terms, proof });
            }
        }
    }
    Err(Denied::NotEnrolled)
}

/// The name of the group that one of the device's keys is derived from.
pub fn group_of(device: &Device, groups: &[Arc<Definition>]) -> Option<String> {
    let Authentication::Sas { primary, secondary } = &device.authentication else { return None };
    let is_source = |key| [primary, secondary].contains(&&derive_key(key, device.id.as_str()));
    let found =
        groups.iter().find(|group| match group.enrollment_group().map(|it| &it.attestation) {
            Some(GroupAttestation::Keys { primary, secondary }) => {
                is_source(primary) || is_source(secondary)
            }
            _ => false,
        });
    found.map(|group| group.name.clone())
}

fn by_certificate<'a>(
    applicant: &Applicant,
    enrollments: Enrollments<'a>,
    certificates: &[CertificateDer<'static>],
    now_s: u64,
) -> Result<Vouched<'a>, Denied> {
    let (own, intermediates) = certificates.split_first().ok_or(Denied::Nothing)?;
    let parsed = certificate::parse(own)?;
    certificate::until_s(&parsed, now_s)?;
    let thumbprint = Thumbprints::of(own).sha256;
    let claimed = groups(enrollments).find(|(_, group)| {
        matches!(&group.attestation, GroupAttestation::Claims(claims) if claims.contains(&thumbprint))
    });
    if let Some((name, group)) = claimed {
        let device = applicant.id.device().clone();
        return Ok(Vouched { device, name, terms: &group.terms, proof: Proof::Claim });
    }
    let credential = Authentication::SelfSigned { primary: Some(thumbprint), secondary: None };
    let issued = groups(enrollments).find(|(name, group)| {
        issuer::group_of(&parsed) == Some(*name) && has_issued(group, enrollments, own, now_s)
    });
    let ((name, group), proof) = match issued {
        Some(group) => {
            (group, Proof::Issued { credential, key: issuer::key_digest(parsed.public_key()) })
        }
        None => {
            (by_authority(enrollments, own, intermediates, now_s)?, Proof::Credential(credential))
        }
    };
    let is_own = |name: &&str| name.eq_ignore_ascii_case(applicant.id.as_str());
    let device = common_name(&parsed).filter(is_own).and_then(|name| name.parse().ok());
    Ok(Vouched { device: device.ok_or(Denied::OtherResource)?, name, terms: &group.terms, proof })
}

/// Whether the group has claim certificates, and its issuer has signed this certificate.
fn has_issued(
    group: &EnrollmentGroup,
    enrollments: Enrollments<'_>,
    own: &CertificateDer<'_>,
    now_s: u64,
) -> bool {
    let GroupAttestation::Claims(_) = group.attestation else { return false };
    let definition = group.terms.issuer.as_deref().and_then(enrollments.issuer);
    let chain = definition.as_deref().and_then(Definition::issuer).map(issuer::chain);
    let Some(certificate) = chain.into_iter().flatten().next() else { return false };
    let (possession, status) = (Possession::Proven, Status::Enabled);
    let authority = Authority { certificate: certificate.into(), possession, status };
    certificate::vouched_for(own, &[], [("", &authority)].into_iter(), now_s).is_ok()
}

/// The authority that is nearest to the device's certificate decides, also if its group is disabled.
fn by_authority<'a>(
    enrollments: Enrollments<'a>,
    own: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now_s: u64,
) -> Result<(&'a str, &'a EnrollmentGroup), Denied> {
    let by_group = groups(enrollments).flat_map(|(name, group)| {
        let all = group.attestation.authorities(|name| enrollments.trust.authorities.get(name));
        all.into_iter().map(move |authority| (name, authority))
    });
    let vouched = certificate::vouched_for(own, intermediates, by_group, now_s)?;
    let Grant::Authority { name, .. } = vouched.grant else { return Err(Denied::NotEnrolled) };
    groups(enrollments).find(|(group, _)| *group == name).ok_or(Denied::NotEnrolled)
}

/// Reads a token for `{id scope}/registrations/{registration id}`. Its signature is not checked yet.
fn read_token<'a>(applicant: &Applicant, token: &'a [u8], now_s: u64) -> Result<Token<'a>, Denied> {
    if token.is_empty() {
        return Err(Denied::OtherAuthentication);
    }
    let token = std::str::from_utf8(token).map_err(|_| Denied::Malformed)?;
    let token = Token::parse(token).ok_or(Denied::Malformed)?;
    unexpired(&token, now_s)?;
    let Applicant { scope, id } = applicant;
    let wanted = format!("{scope}/registrations/{id}");
    let is_for_it = token.scope().is_some_and(|scope| scope.eq_ignore_ascii_case(&wanted));
    if is_for_it { Ok(token) } else { Err(Denied::OtherResource) }
}

/// The key of a device in a group: HMAC-SHA256 of its registration id with the group's key.
pub fn derive_key(group: &Key, registration_id: &str) -> Key {
    Key::new(keys::hmac(group.as_bytes(), &[registration_id]).to_vec()).expect("32 bytes are a key")
}

#[cfg(test)]
mod tests;

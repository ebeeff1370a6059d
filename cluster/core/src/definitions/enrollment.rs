//! Enrollments: which devices may register by themselves, and what they become (Azure: Device Provisioning Service).
//!
//! An [`Enrollment`] admits one device, by its registration id. An [`EnrollmentGroup`] admits every device that has a key derived
//! from the group's, a certificate of its authorities, or its claim certificate. Documents have the members of Azure's records, so
//! that exported records can be used as they are.
//!
//! ```json
//! {"attestation": {"type": "symmetricKey", "symmetricKey": {"primaryKey": "…", "secondaryKey": "…"}},
//!  "initialTwin": {"tags": {"site": "north"}, "properties": {"desired": {"interval": 10}}}}
//! ```

use super::secrets::Secret;
use super::{
    Allocation, Attestation, Define, Definition, Existing, GroupAttestation, Kind, Members,
    Properties, WrittenBy, not_found, violation,
};
use crate::access::Permission;
use crate::device::{Authentication, DeviceSpec, Status};
use crate::document::{Object, Violation};
use crate::ids::{DeviceId, Etag, LogTime};
use crate::meta::MetaRefusal;
use crate::operations::Reprovisioning;
use crate::provisioning::RegistrationId;
use crate::refusal::Refusal;
use crate::twin::Twin;

/// Limit of groups per cluster, as in Azure. A device does not name its group, so each registration tries all of them.
pub const GROUPS_MAX: usize = 100;

/// Members of Azure's records that are ignored.
const READ_ONLY: [&str; 7] = [
    "registrationId",
    "enrollmentGroupId",
    "registrationState",
    "etag",
    "createdDateTimeUtc",
    "lastUpdatedDateTimeUtc",
    "optionalDeviceInformation",
];

/// Admits the device whose registration id is the name of the definition, in lower case.
#[derive(Debug, Clone, PartialEq)]
pub struct Enrollment {
    /// `None`: the registration id.
    pub device: Option<DeviceId>,
    pub attestation: Attestation,
    pub terms: Terms,
}

/// Admits all devices that the group vouches for.
#[derive(Debug, Clone, PartialEq)]
pub struct EnrollmentGroup {
    pub attestation: GroupAttestation,
    pub terms: Terms,
}

/// The settings that both kinds of enrollments have.
#[derive(Debug, Clone, PartialEq)]
pub struct Terms {
    /// The only id scope that is accepted; `None`: any. Devices have their scope built in, but it is no secret.
    pub id_scope: Option<String>,
    pub status: Status,
    pub tags: Object,
    pub desired: Object,
    pub again: Reprovisioning,
    pub allocation: Allocation,
    /// The name of the issuer that signs the certificate requests of the devices. `None`: such requests are refused.
    pub issuer: Option<String>,
}

impl Terms {
    /// The device as it is first created.
    pub fn spec(&self, authentication: Authentication) -> DeviceSpec {
        let Self { tags, desired, .. } = self;
        DeviceSpec {
            status: Status::Enabled,
            status_reason: None,
            authentication,
            tags: tags.clone(),
            desired: desired.clone(),
        }
    }

    fn read(members: &mut Members<'_>) -> Result<Self, Violation> {
        let (tags, desired) = match members.object("initialTwin")? {
            None => (Object::new(), Object::new()),
            Some(twin) => initial_twin(twin).map_err(|wrong| wrong.under("initialTwin"))?,
        };
        let status = match members.text("provisioningStatus")? {
            None | Some("enabled") => Status::Enabled,
            Some("disabled") => Status::Disabled,
            Some(_) => return Err(violation("provisioningStatus", "use enabled or disabled")),
        };
        let again = members.object("reprovisionPolicy")?.map(again).transpose();
        no_edge_device(members)?;
        Ok(Self {
            id_scope: members.text("idScope")?.map(str::to_owned),
            status,
            tags,
            desired,
            again: again.map_err(|wrong| wrong.under("reprovisionPolicy"))?.unwrap_or_default(),
            allocation: Allocation::read(members)?,
            issuer: members.text("credentialPolicyName")?.map(str::to_owned),
        })
    }

    fn admit(&self, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        self.issuer.iter().try_for_each(|issuer| exists(all, Kind::Issuer, issuer))
    }
}

fn initial_twin(twin: &Object) -> Result<(Object, Object), Violation> {
    let mut members = Members::given(twin);
    let tags = members.object("tags")?.cloned().unwrap_or_default();
    let desired = match members.object("properties")? {
        None => Object::new(),
        Some(properties) => {
            let mut members = Members::given(properties);
            let desired = members.object("desired")?.cloned().unwrap_or_default();
            members.end().map_err(|wrong| wrong.under("properties"))?;
            desired
        }
    };
    members.end()?;
    // The limits of a twin hold here, too: otherwise every device would be refused later.
    match Twin::new(Etag::new(1), &tags, &desired, LogTime::new(0)) {
        Err(Refusal::InvalidTwin { path, problem }) => Err(Violation { path, problem }),
        Ok(_) | Err(_) => Ok((tags, desired)),
    }
}

fn again(policy: &Object) -> Result<Reprovisioning, Violation> {
    let mut members = Members::given(policy);
    let updates = members.flag("updateHubAssignment", true)?;
    let keeps = members.flag("migrateDeviceData", true)?;
    members.end()?;
    Ok(match (updates, keeps) {
        (false, _) => Reprovisioning::Never,
        (true, true) => Reprovisioning::Keep,
        (true, false) => Reprovisioning::Reset,
    })
}

fn no_edge_device(members: &mut Members<'_>) -> Result<(), Violation> {
    if let Some(capabilities) = members.object("capabilities")? {
        let mut members = Members::given(capabilities);
        if members.flag("iotEdge", false)? {
            return Err(violation("capabilities.iotEdge", "edge devices are not supported"));
        }
        members.end().map_err(|wrong| wrong.under("capabilities"))?;
    }
    Ok(())
}

/// The members of a record, without those that are `null` or read-only.
fn record(document: &Object) -> Members<'_> {
    let mut members = Members::given(document);
    for key in READ_ONLY {
        members.take(key);
    }
    members
}

impl Define for Enrollment {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[
            ("attestation.symmetricKey.*", Secret::Key),
            ("attestation.tpm.challengeKey", Secret::Key),
            ("customAllocationDefinition.webhookUrl", Secret::Url),
        ],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(1),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = record(document);
        let device =
            members.text("deviceId")?.filter(|id| !id.is_empty()).map(str::parse).transpose();
        let enrollment = Self {
            device: device.map_err(|wrong| violation("deviceId", format!("{wrong}")))?,
            attestation: Attestation::read(&mut members)?,
            terms: Terms::read(&mut members)?,
        };
        members.end()?;
        Ok(enrollment)
    }

    fn admit(&self, _name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        self.terms.admit(all)
    }

    /// Registration ids are compared without regard to case, so only one form of them can be a name.
    fn check_name(name: &str) -> Result<(), MetaRefusal> {
        let refused = |problem| MetaRefusal::InvalidDefinition {
            path: Kind::Enrollment.name().to_owned(),
            problem,
        };
        let id = name.parse::<RegistrationId>().map_err(|wrong| refused(wrong.to_string()))?;
        if id.folded() == name {
            return Ok(());
        }
        Err(refused(format!(
            "use lower case for the name, {}: devices may write it as they like",
            id.folded()
        )))
    }
}

impl Define for EnrollmentGroup {
    const PROPERTIES: Properties = Enrollment::PROPERTIES;

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = record(document);
        let group = Self {
            attestation: GroupAttestation::read(&mut members)?,
            terms: Terms::read(&mut members)?,
        };
        members.end()?;
        if matches!(group.attestation, GroupAttestation::Claims(_)) && group.terms.issuer.is_none()
        {
            let problem =
                "devices exchange a claim certificate for their own: name the issuer that signs it";
            return Err(violation("credentialPolicyName", problem));
        }
        Ok(group)
    }

    /// A credential must lead to one group only.
    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        self.terms.admit(all)?;
        let others = || groups(all).filter(|(other, _)| *other != name);
        if others().count() >= GROUPS_MAX {
            return Err(MetaRefusal::TooManyEnrollmentGroups { limit: GROUPS_MAX });
        }
        let same = others().find(|(_, other)| self.attestation.overlaps(&other.attestation, all));
        if let Some((other, _)) = same {
            return Err(MetaRefusal::EnrollmentGroupsOverlap { other: other.to_owned() });
        }
        let GroupAttestation::Authorities(names) = &self.attestation else { return Ok(()) };
        names.iter().try_for_each(|name| exists(all, Kind::Authority, name))
    }
}

fn exists(all: &Existing<'_>, kind: Kind, name: &str) -> Result<(), MetaRefusal> {
    if all.get(kind, name).is_some() { Ok(()) } else { Err(not_found(kind, name)) }
}

/// Refuses to delete a definition while the terms of an enrollment need it.
pub(super) fn check_unused(
    all: &Existing<'_>,
    needs: impl Fn(&Terms) -> bool,
) -> Result<(), MetaRefusal> {
    let mut enrollments = all.of_kind(Kind::Enrollment).chain(all.of_kind(Kind::EnrollmentGroup));
    let user = enrollments.find(|definition| definition.terms().is_some_and(&needs));
    user.map_or(Ok(()), |user| Err(MetaRefusal::NamedByEnrollment { name: user.name.clone() }))
}

impl Definition {
    /// `None`: it is neither an enrollment nor a group.
    pub fn terms(&self) -> Option<&Terms> {
        let of_group = || self.enrollment_group().map(|group| &group.terms);
        self.enrollment().map(|enrollment| &enrollment.terms).or_else(of_group)
    }
}

fn groups<'a>(all: &Existing<'a>) -> impl Iterator<Item = (&'a str, &'a EnrollmentGroup)> {
    all.of_kind(Kind::EnrollmentGroup)
        .filter_map(|definition| Some((definition.name.as_str(), definition.enrollment_group()?)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use std::sync::Arc;

    use super::*;
    use crate::definitions::fixtures::{assert_paths, assert_room, may_delete, parsed, with};
    use crate::definitions::{All, Change, Tpm, admit_and_apply, text};
    use crate::device::Condition;
    use crate::document::Value;
    use crate::testing::{key, object};

    fn text(value: impl Into<String>) -> Value {
        Value::Text(value.into())
    }

    fn by_keys(primary: u8, secondary: u8) -> Object {
        let [primary, secondary] =
            [primary, secondary].map(|byte| text(text::from_bytes(key(byte).as_bytes())));
        let keys = Object::from([
            ("primaryKey".to_owned(), primary),
            ("secondaryKey".to_owned(), secondary),
        ]);
        let attestation = Object::from([
            ("type".to_owned(), text("symmetricKey")),
            ("symmetricKey".to_owned(), Value::Object(keys)),
            ("x509".to_owned(), Value::Null),
        ]);
        Object::from([("attestation".to_owned(), Value::Object(attestation))])
    }

    fn put(all: &mut All, kind: Kind, name: &str, document: Object) -> Result<(), MetaRefusal> {
        let (name, if_match) = (name.to_owned(), Condition::Any);
        let change = Change { kind, name: name.clone(), if_match, document: Some(document) };
        let made = admit_and_apply(all, &change, Etag::new(1), LogTime::new(1))?;
        all.extend(made.map(|made| ((kind, name), Arc::new(made))));
        Ok(())
    }

    #[test]
    fn a_record_as_azure_exports_it_is_an_enrollment() {
        let mut document = by_keys(1, 2);
        document.extend(object(
            "{registrationId:pump,etag:x,deviceId:Pump-7,customAllocationDefinition:null,\
             allocationPolicy:hashed,capabilities:{iotEdge:false},provisioningStatus:disabled,\
             initialTwin:{tags:{a:1},properties:{desired:{b:2}}},\
             reprovisionPolicy:{updateHubAssignment:true,migrateDeviceData:false}}",
        ));
        let enrollment = Enrollment::read(&document).expect("it is complete");
        assert_eq!(enrollment.device, "Pump-7".parse().ok());
        let expected = Authentication::Sas { primary: key(1), secondary: key(2) };
        assert_eq!(enrollment.attestation, Attestation::Credential(expected));
        let Terms { status, again, tags, desired, id_scope, .. } = enrollment.terms;
        assert_eq!((status, again, id_scope), (Status::Disabled, Reprovisioning::Reset, None));
        assert_eq!((tags, desired), (object("{a:1}"), object("{b:2}")));
    }

    #[test]
    fn what_cannot_be_done_is_named_with_its_place() {
        let problem = |more: &str| {
            let mut document = by_keys(1, 2);
            document.extend(object(more));
            Enrollment::read(&document).expect_err(more).path
        };
        for (more, path) in [
            ("{attestation:{type:none}}", "attestation.type"),
            ("{attestation:{type:tpm,tpm:{}}}", "attestation.tpm.endorsementKey"),
            ("{attestation:{type:symmetricKey}}", "attestation.symmetricKey"),
            ("{attestation:{type:x509,x509:{}}}", "attestation.x509.clientCertificates"),
            ("{allocationPolicy:custom}", "customAllocationDefinition"),
            ("{allocationPolicy:nearest}", "allocationPolicy"),
            ("{allocationPolicy:static,iotHubs:[a,b]}", "iotHubs"),
            ("{capabilities:{iotEdge:true}}", "capabilities.iotEdge"),
            ("{deviceId:a/b}", "deviceId"),
            ("{provisioningStatus:on}", "provisioningStatus"),
            ("{initialTwin:{desired:{}}}", "initialTwin.desired"),
            ("{enabled:true}", "enabled"),
        ] {
            assert_eq!(problem(more), path, "{more}");
        }
    }

    #[test]
    fn the_name_of_an_enrollment_is_a_registration_id_in_lower_case() {
        let mut all = All::new();
        let long = "a".repeat(128);
        for legal in ["pump", "urn:dev:1", &long] {
            put(&mut all, Kind::Enrollment, legal, by_keys(1, 2)).expect(legal);
        }
        for illegal in ["", "Pump", "a b", "-a", "a.", "a%b"] {
            assert!(put(&mut all, Kind::Enrollment, illegal, by_keys(1, 2)).is_err(), "{illegal}");
        }
    }

    #[test]
    fn no_credential_belongs_to_two_groups() {
        let mut all = All::new();
        put(&mut all, Kind::EnrollmentGroup, "one", by_keys(1, 2)).expect("the first");
        put(&mut all, Kind::EnrollmentGroup, "one", by_keys(2, 1)).expect("it replaces itself");
        let refused = put(&mut all, Kind::EnrollmentGroup, "two", by_keys(3, 1));
        assert_eq!(refused, Err(MetaRefusal::EnrollmentGroupsOverlap { other: "one".to_owned() }));
        put(&mut all, Kind::EnrollmentGroup, "two", by_keys(3, 4)).expect("other keys");
    }

    #[test]
    fn a_certificate_leads_to_one_group_whether_it_is_named_or_included() {
        let mut all = All::new();
        put(&mut all, Kind::Authority, "factory", object("{certificate:AAAA,verified:true}"))
            .expect("legal");
        let named = object("{attestation:{type:x509,x509:{caReferences:{primary:factory}}}}");
        put(&mut all, Kind::EnrollmentGroup, "one", named).expect("the first");
        let included =
            "{attestation:{type:x509,x509:{signingCertificates:{primary:{certificate:AAAA}}}}}";
        let refused = put(&mut all, Kind::EnrollmentGroup, "two", object(included));
        assert_eq!(refused, Err(MetaRefusal::EnrollmentGroupsOverlap { other: "one".to_owned() }));
    }

    #[test]
    fn a_group_by_certificates_names_authorities_that_are_registered() {
        let attestation = object("{type:x509,x509:{caReferences:{primary:factory}}}");
        let document = Object::from([("attestation".to_owned(), Value::Object(attestation))]);
        let refused = put(&mut All::new(), Kind::EnrollmentGroup, "line", document);
        assert!(matches!(refused, Err(MetaRefusal::DefinitionNotFound { .. })), "{refused:?}");
    }

    #[test]
    fn a_hub_has_at_most_100_groups() {
        assert_room(Kind::EnrollmentGroup, [&by_keys(1, 2), &by_keys(3, 4)], 100);
    }

    #[test]
    fn a_claim_certificate_has_a_thumbprint_an_issuer_and_one_group() {
        let claim = |thumbprint: &str| {
            let certificates = json!({"primary": {"info": {"sha256Thumbprint": thumbprint}}});
            let attestation = json!({"type": "x509", "x509": {"clientCertificates": certificates}});
            json!({"attestation": attestation, "credentialPolicyName": "ca"})
        };
        let base = parsed(claim(&"A".repeat(64)));
        let expected = GroupAttestation::Claims(["a".repeat(64)].into());
        assert_eq!(EnrollmentGroup::read(&base).map(|it| it.attestation), Ok(expected));
        let path = "attestation.x509.clientCertificates.primary.info.sha256Thumbprint";
        assert_paths(
            Kind::EnrollmentGroup,
            &base,
            [
                (claim(&"a".repeat(63)), path),
                (claim(&"g".repeat(64)), path),
                (json!({"credentialPolicyName": null}), "credentialPolicyName"),
            ],
        );
        let all = &mut All::new();
        put(all, Kind::Issuer, "ca", object("{certificate:c,key:k}")).expect("legal");
        let mut group = |name, digit: &str| {
            put(all, Kind::EnrollmentGroup, name, parsed(claim(&digit.repeat(64))))
        };
        assert_eq!([group("one", "a"), group("two", "b")], [Ok(()), Ok(())]);
        let overlap = MetaRefusal::EnrollmentGroupsOverlap { other: "one".to_owned() };
        assert_eq!(group("three", "A"), Err(overlap));
    }

    #[test]
    fn a_tpm_needs_no_storage_root_key() {
        let secret = text::from_bytes(key(1).as_bytes());
        let tpm = json!({"endorsementKey": "AQI=", "storageRootKey": "", "challengeKey": secret});
        let read = Enrollment::read(&parsed(json!({"attestation": {"type": "tpm", "tpm": tpm}})));
        let tpm =
            Tpm { endorsement_key: vec![1, 2], storage_root_key: None, challenge_key: key(1) };
        assert_eq!(read.map(|it| it.attestation), Ok(Attestation::Tpm(tpm)));
    }

    #[test]
    fn an_issuer_or_a_hub_stays_while_an_enrollment_names_it() {
        for kind in [Kind::Enrollment, Kind::EnrollmentGroup] {
            let document =
                with(&by_keys(1, 2), json!({"credentialPolicyName": "a", "iotHubs": ["a"]}));
            let all = &mut All::new();
            assert_eq!(put(all, kind, "pump", document.clone()), Err(not_found(Kind::Issuer, "a")));
            for name in ["a", "b"] {
                put(all, Kind::Issuer, name, object("{certificate:c,key:k}")).expect("legal");
                put(all, Kind::LinkedHub, name, Object::new()).expect("legal");
            }
            put(all, kind, "pump", document).expect("its issuer is there");
            for named in [Kind::Issuer, Kind::LinkedHub] {
                let refusal = MetaRefusal::NamedByEnrollment { name: "pump".to_owned() };
                assert_eq!(["a", "b"].map(|it| may_delete(all, named, it)), [Err(refusal), Ok(())]);
            }
            let issuer = all[&(Kind::Issuer, "a".to_owned())].issuer();
            assert_eq!(issuer.map(|it| it.validity_s), Some(31_536_000));
        }
    }
}

//! Creates a device at the hub that was chosen for it, or moves it there (`docs/decisions/0030`).
//!
//! A move has three steps: create the device at the new hub, commit the registration, delete the device at the former hub. After a
//! failure between any two, the twin is at the hub that the registration names.

use std::collections::HashSet;
use std::sync::Arc;

use drover_base::credentials::enrollment::{Admission, Proof};
use drover_cluster::{Cluster, Error};
use drover_core::change::{Condition, DeviceSpec, Refusal};
use drover_core::definitions::{ABSENT, Kind};
use drover_core::firmware::reserved::without_offers;
use drover_core::ids::DeviceId;
use drover_core::operations::{AssignElsewhere, Registrant, Reprovisioning};
use drover_core::provisioning::{Assignment, Registration, RegistrationId};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tracing::warn;

use super::allocation::{self, Choice, Hub, Hubs};
use super::credential::Credential;
use super::hub::{DIGEST_PREFIX, Identity, Remote, Sections, digest_of};
use super::outbound::Outbound;
use super::problem::{ALLOCATION_FAILED, BUSY, Problem, TAKEN};
use super::records;

/// Registrations of several steps that a node carries out at a time. They go on when their device hangs up, so the limit of
/// connections does not bound them.
const RUNNING_MAX: usize = 1024;

/// Assigns the devices that register at a node.
pub struct Assigner {
    cluster: Cluster,
    host_names: Vec<String>,
    outbound: Outbound,
    running: Mutex<HashSet<DeviceId>>,
}

/// The one registration of a device that runs at this node. So a device that repeats its request does not delay others.
struct Running<'a> {
    all: &'a Mutex<HashSet<DeviceId>>,
    device: &'a DeviceId,
}

impl<'a> Running<'a> {
    fn begin(all: &'a Mutex<HashSet<DeviceId>>, device: &'a DeviceId) -> Result<Self, Problem> {
        let mut devices = all.lock();
        if devices.len() < RUNNING_MAX && devices.insert(device.clone()) {
            return Ok(Self { all, device });
        }
        Err(Problem::new(BUSY, "earlier registrations have not ended yet: try again"))
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.all.lock().remove(self.device);
    }
}

/// An admitted device that wants a hub.
pub struct Application {
    pub id: RegistrationId,
    pub admission: Admission,
    pub credential: Credential,
    /// JSON for the webhook, or empty.
    pub payload: String,
    /// The certificate that the device has shown, as PEM. For the webhook.
    pub certificate: Option<String>,
}

/// A registration that is durable on a majority. The device exists at its hub.
pub struct Assigned {
    pub registration: Registration,
    /// JSON from the webhook, or empty.
    pub payload: String,
}

/// How the device was registered before.
struct Former<'a> {
    registration: Registration,
    hub: Hub<'a>,
    /// `None`: it was deleted at its hub.
    identity: Option<Identity>,
}

impl Former<'_> {
    /// A linked hub reports no revocations, so its device is compared with what that hub was given.
    fn check_revocation(&self, application: &Application) -> Result<(), Refusal> {
        let (mut known, identity) = (self.registration.clone(), self.identity.as_ref());
        let given = known.certified_key.as_ref().filter(|given| given.starts_with(DIGEST_PREFIX));
        known.is_revoked |= match identity {
            Some(identity) => given.is_some_and(|given| *given != identity.digest()),
            None => known.enrollment.is_group,
        };
        let is_same = identity.is_some_and(|it| it.has(&application.credential.authentication));
        known.check_revocation(&application.admission.enrollment, is_same)
    }
}

/// What is written at the chosen hub.
struct Plan {
    twin: Sections,
    latest: Assignment,
    /// The registration that the plan rests on.
    if_match: Condition,
    /// The twin that was copied from this hub.
    copied: Condition,
}

impl Assigner {
    pub fn new(cluster: Cluster, host_names: Vec<String>) -> Self {
        Self { cluster, host_names, outbound: Outbound::default(), running: Mutex::default() }
    }

    pub async fn assign(self: &Arc<Self>, application: Application) -> Result<Assigned, Problem> {
        let hubs = Hubs::of(&self.cluster, &self.host_names)?;
        let Admission { device, enrollment, terms, proof } = &application.admission;
        if enrollment.is_group && self.cluster.is_reserved(device)? {
            let text = format!("an individual enrollment reserves the id {device}: use another id");
            return Err(Problem::new(TAKEN, text));
        }
        hubs.candidates(&terms.allocation)?;
        // Without a choice, and with a credential that proves the id, the shard decides everything in one change.
        let has_choice = hubs.others().next().is_some() || terms.allocation.webhook.is_some();
        if !has_choice && matches!(proof, Proof::Credential(_) | Proof::Tpm(_)) {
            let registration = self.place_here(&application, application.plan(None)).await?;
            return Ok(Assigned { registration, payload: String::new() });
        }
        let assigner = Arc::clone(self);
        let task = tokio::spawn(async move { assigner.in_steps(&application).await });
        task.await.map_err(|_| Error::Stopping)?
    }

    async fn in_steps(&self, application: &Application) -> Result<Assigned, Problem> {
        let _running = Running::begin(&self.running, &application.admission.device)?;
        let hubs = Hubs::of(&self.cluster, &self.host_names)?;
        let known = self.cluster.registration_of(&application.admission.device).await?;
        let if_match = known.as_ref().map_or(ABSENT, |known| Condition::Match(known.etag()));
        let former = self.former(application, &hubs, known).await?;
        let former = former.as_ref();
        self.check_former(application, &hubs, former).await?;
        let Choice { hub, twin, memory: _memory, payload } =
            self.choose(application, &hubs, former).await?;
        let plan = Plan { if_match, ..application.plan(twin) };
        let plan = self.with_former(application, plan, former, hub).await?;
        let resident = self.resident(application, former, hub).await?;
        // An issued certificate does not bring a deleted device back.
        let exists = resident.is_some() || former.is_some_and(|former| former.identity.is_some());
        if !exists && matches!(application.admission.proof, Proof::Issued { .. }) {
            return Err(Problem::not_registered());
        }
        former.map_or(Ok(()), |former| former.check_revocation(application))?;
        let registration = match self.remote(application, hub) {
            None => self.place_here(application, plan).await?,
            Some(remote) => self.place_there(application, &remote, resident, plan).await?,
        };
        if let Some(Former { hub: left, identity: Some(identity), .. }) = former
            && *left != hub
            && let Some(remote) = self.remote(application, *left)
            && let Err(problem) = remote.delete(identity).await
        {
            warn!(device = %remote.device, reason = problem.for_log(), "a device has moved, but its former hub still has it: delete it there");
        }
        Ok(Assigned { registration, payload })
    }

    /// A device of a hub that is not linked any more counts as new.
    async fn former<'a>(
        &self,
        application: &Application,
        hubs: &'a Hubs<'_>,
        known: Option<Registration>,
    ) -> Result<Option<Former<'a>>, Problem> {
        let Some(registration) = known else { return Ok(None) };
        let hub = registration.hub.as_ref().map_or(Some(hubs.own()), |name| hubs.find(name));
        let Some(hub) = hub else { return Ok(None) };
        Ok(Some(Former { registration, hub, identity: self.identity(application, hub).await? }))
    }

    /// A device that is disabled here gets no other hub, even if it has no registration, as after an import.
    async fn check_former(
        &self,
        application: &Application,
        hubs: &Hubs<'_>,
        former: Option<&Former<'_>>,
    ) -> Result<(), Problem> {
        if let Some(Former { identity: Some(identity), registration, .. }) = former {
            return application.check_takeover(identity, Some(registration));
        }
        if self.identity(application, hubs.own()).await?.is_some_and(|here| here.is_disabled()) {
            let device = application.admission.device.clone();
            return Err(Refusal::DeviceDisabled { device }.into());
        }
        Ok(())
    }

    async fn choose<'a>(
        &self,
        application: &Application,
        hubs: &'a Hubs<'_>,
        former: Option<&Former<'a>>,
    ) -> Result<Choice<'a>, Problem> {
        let terms = &application.admission.terms;
        if let Some(former) = former.filter(|_| terms.again == Reprovisioning::Never) {
            return Ok(former.hub.into());
        }
        let candidates = hubs.candidates(&terms.allocation)?;
        let Some(webhook) = &terms.allocation.webhook else {
            return Ok(allocation::hashed(&application.id, &candidates).into());
        };
        let question = application.question(&self.cluster, former)?;
        hubs.ask(&self.cluster, &self.outbound, webhook, &candidates, question).await
    }

    /// Applies the reprovisioning policy to the plan for a new device.
    async fn with_former(
        &self,
        application: &Application,
        plan: Plan,
        former: Option<&Former<'_>>,
        hub: Hub<'_>,
    ) -> Result<Plan, Problem> {
        let Some(former) = former.filter(|former| former.identity.is_some()) else {
            return Ok(plan);
        };
        if application.again() == Reprovisioning::Reset {
            return Ok(Plan { latest: Assignment::Reset, ..plan });
        }
        if former.hub == hub {
            return Ok(Plan { latest: Assignment::Repeated, ..plan });
        }
        let latest = Assignment::Migrated;
        if let Some(remote) = self.remote(application, former.hub) {
            return Ok(Plan { twin: remote.twin().await?, latest, ..plan });
        }
        let here = self.cluster.twin(&application.admission.device).await?;
        let [desired, reported] =
            [&here.desired, &here.reported].map(|section| section.properties.clone());
        let twin =
            Sections { tags: (*here.tags).clone(), desired: without_offers(desired), reported };
        Ok(Plan { twin, latest, copied: Condition::Match(here.etag), ..plan })
    }

    /// The device that the chosen hub has under this id. Fails if the applicant may not take it over.
    async fn resident(
        &self,
        application: &Application,
        former: Option<&Former<'_>>,
        hub: Hub<'_>,
    ) -> Result<Option<Identity>, Problem> {
        let known = former.and_then(|former| former.identity.as_ref());
        if former.is_some_and(|former| former.hub == hub) {
            return Ok(known.cloned());
        }
        let Some(resident) = self.identity(application, hub).await? else { return Ok(None) };
        // The last step of the move would delete the only copy.
        if known.is_some_and(|known| known.is_same_record(&resident)) {
            let problem =
                format!("{} is the device's hub under another name: link each hub once", hub.name);
            return Err(Problem::new(ALLOCATION_FAILED, problem));
        }
        application.check_takeover(&resident, None)?;
        Ok(Some(resident))
    }

    async fn place_here(
        &self,
        application: &Application,
        plan: Plan,
    ) -> Result<Registration, Problem> {
        let Admission { device, terms, .. } = &application.admission;
        let Sections { tags, desired, reported } = plan.twin;
        let spec = DeviceSpec {
            tags,
            desired,
            ..terms.spec(application.credential.authentication.clone())
        };
        let migrated = (plan.latest == Assignment::Migrated).then_some(reported);
        let (registrant, again) = (application.registrant(plan.if_match), application.again());
        Ok(self.cluster.provision_device(device, registrant, spec, again, migrated).await?)
    }

    async fn place_there(
        &self,
        application: &Application,
        remote: &Remote<'_>,
        resident: Option<Identity>,
        plan: Plan,
    ) -> Result<Registration, Problem> {
        let Plan { twin, latest, if_match, copied } = plan;
        let credential = &application.credential.authentication;
        let mut digest = digest_of(credential);
        if let Some(resident) = resident {
            let is_frozen =
                latest == Assignment::Repeated && application.again() == Reprovisioning::Never;
            if is_frozen {
                digest = resident.digest();
            } else if !resident.has(credential) {
                remote.set_credential(resident, credential).await?;
            }
            if matches!(latest, Assignment::Reset | Assignment::Migrated) {
                remote.replace_twin(&twin).await?;
            }
        } else {
            remote.create(credential, &twin).await?;
        }
        let (mut registrant, hub) = (application.registrant(if_match), remote.name.to_owned());
        // Each attempt generates another credential for a TPM, so an interrupted attempt would look like a revocation.
        if application.credential.handed.is_none() {
            registrant.certified_key.get_or_insert(digest);
        }
        let assign = AssignElsewhere { registrant, hub, latest, twin: copied };
        self.cluster.assign_elsewhere(remote.device, assign).await?;
        self.cluster.registration_of(remote.device).await?.ok_or_else(Problem::not_registered)
    }

    async fn identity(
        &self,
        application: &Application,
        hub: Hub<'_>,
    ) -> Result<Option<Identity>, Problem> {
        if let Some(remote) = self.remote(application, hub) {
            return remote.identity().await;
        }
        match self.cluster.device(&application.admission.device).await {
            Err(Error::Refused(Refusal::DeviceNotFound { .. })) => Ok(None),
            found => Ok(Some(Identity::of(&found?))),
        }
    }

    /// `None` for this hub.
    fn remote<'a>(&'a self, application: &'a Application, hub: Hub<'a>) -> Option<Remote<'a>> {
        let (device, now_s) = (&application.admission.device, self.cluster.now_s());
        Some(Remote { outbound: &self.outbound, name: hub.name, hub: hub.link?, device, now_s })
    }
}

impl Application {
    /// A credential that is handed to the device must be stored, whatever the policy says. A repeated claim resets no twin.
    fn again(&self) -> Reprovisioning {
        let again = self.admission.terms.again;
        let must_store = again == Reprovisioning::Never && self.credential.handed.is_some();
        if must_store || self.admission.proof == Proof::Claim {
            Reprovisioning::Keep
        } else {
            again
        }
    }

    /// The plan for a new device. `twin` replaces that of the enrollment.
    fn plan(&self, twin: Option<Sections>) -> Plan {
        let terms = &self.admission.terms;
        let enrolled = || (terms.tags.clone(), terms.desired.clone());
        let (tags, desired) = twin.map_or_else(enrolled, |twin| (twin.tags, twin.desired));
        let twin = Sections { tags, desired, ..Sections::default() };
        Plan { twin, latest: Assignment::Initial, if_match: Condition::Any, copied: Condition::Any }
    }

    fn registrant(&self, if_match: Condition) -> Registrant {
        Registrant {
            id: self.id.clone(),
            enrollment: self.admission.enrollment.clone(),
            certified_key: self.credential.certified_key(),
            if_match,
        }
    }

    /// A claim certificate proves no id. So a device of such a group belongs to the holder of the key that was certified last: it
    /// shows the certificate, or it asks again for that key because the answer was lost.
    fn check_takeover(
        &self,
        identity: &Identity,
        registration: Option<&Registration>,
    ) -> Result<(), Problem> {
        let Admission { device, enrollment, proof, .. } = &self.admission;
        if identity.is_disabled() {
            return Err(Refusal::DeviceDisabled { device: device.clone() }.into());
        }
        let certified = registration.and_then(|known| known.certified_key.as_ref());
        let asks_again = self.credential.handed.is_some()
            && certified.is_some()
            && certified == self.credential.key_in(&identity.thumbprint()).as_ref();
        let proves_id = match proof {
            Proof::Credential(_) | Proof::Tpm(_) => true,
            Proof::Claim => asks_again,
            Proof::Issued { credential, .. } => asks_again || identity.has(credential),
        };
        if proves_id
            && enrollment.may_have(registration, identity.has(&self.credential.authentication))
        {
            return Ok(());
        }
        Err(Refusal::DeviceAlreadyExists { device: device.clone() }.into())
    }

    /// What the webhook is told. It gets no keys.
    fn question(&self, cluster: &Cluster, former: Option<&Former<'_>>) -> Result<Value, Error> {
        let Admission { device, enrollment, .. } = &self.admission;
        let (kind, member) = if enrollment.is_group {
            (Kind::EnrollmentGroup, "enrollmentGroup")
        } else {
            (Kind::Enrollment, "individualEnrollment")
        };
        let record = records::enrollment(&*cluster.definition(kind, &enrollment.name)?);
        let payload: Value = drover_core::json::from_str(&self.payload).unwrap_or_default();
        let mut context = json!({ "registrationId": self.id.as_str(), "payload": payload });
        let attestation = record["attestation"]["type"].as_str().unwrap_or_default();
        context[attestation] = match attestation {
            "x509" => json!({ "clientCertificate": self.certificate }),
            "tpm" => record["attestation"]["tpm"].clone(),
            _ => json!({}),
        };
        if let Some(former) = former {
            context["currentIotHubHostName"] = former.hub.name.into();
            context["currentDeviceId"] = device.as_str().into();
        }
        Ok(json!({ member: record, "deviceRuntimeContext": context }))
    }
}

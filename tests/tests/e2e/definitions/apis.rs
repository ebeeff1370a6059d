//! A caller that sends the same request about a definition through each API that has it.

use std::fs;

use anyhow::{Context as _, Result};
use drover_core::definitions::Kind;
use drover_proto::admin::audit_client::AuditClient;
use drover_proto::admin::campaigns_client::CampaignsClient;
use drover_proto::admin::configurations_client::ConfigurationsClient;
use drover_proto::admin::jobs_client::JobsClient;
use drover_proto::admin::mqtt_client::MqttClient;
use drover_proto::admin::types_client::TypesClient;
use drover_proto::admin::{self as api, Permission};
use drover_tests::clients::{Admin, HOST};
use drover_tests::https::Https;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;
use tonic::Status;

use crate::fixtures::KEY;

/// The text of a refusal, or `None` after a success.
pub(super) type Refusal = Option<String>;
/// The answer of each API, with its name. The service `Definitions` comes first.
pub(super) type Answers = Vec<(&'static str, Refusal)>;

pub(super) struct Caller<'a> {
    nodes: &'a Nodes,
    policy: String,
    pub(super) admin: Admin,
}

/// Calls a method of a gRPC client with these fields of its request, and returns the [`Refusal`].
macro_rules! call {
    ($client:expr, $method:ident, $request:ident $(, $field:ident)*) => {{
        #[allow(clippy::needless_update, reason = "some requests have no other fields")]
        let request = api::$request { $($field: Clone::clone(&$field),)* ..Default::default() };
        refusal(Box::pin($client.$method(request)).await)
    }};
}

#[expect(clippy::wildcard_enum_match_arm, reason = "few kinds have an API of their own")]
impl<'a> Caller<'a> {
    /// Creates a policy with these permissions.
    pub(super) async fn new(nodes: &'a Nodes, policy: &str, permissions: &[&str]) -> Result<Self> {
        let owner = Self { nodes, policy: policy.to_owned(), admin: nodes.admin(0)? };
        let document = json!({ "permissions": permissions, "primaryKey": KEY });
        assert_eq!(owner.put(Kind::Policy, policy, &document).await, None);
        let admin = Admin::connect(&nodes.ca(), nodes.grpc(0), Some(&format!("{policy} {KEY}")))?;
        Ok(Self { admin, ..owner })
    }

    pub(super) async fn put(&self, kind: Kind, name: &str, document: &Value) -> Refusal {
        let (kind, name, document) =
            (kind.name().to_owned(), name.to_owned(), document.to_string());
        call!(
            self.admin.definitions.clone(),
            put_definition,
            PutDefinitionRequest,
            kind,
            name,
            document
        )
    }

    pub(super) async fn delete(&self, kind: Kind, name: &str) -> Refusal {
        let (kind, name) = (kind.name().to_owned(), name.to_owned());
        call!(
            self.admin.definitions.clone(),
            delete_definition,
            DeleteDefinitionRequest,
            kind,
            name
        )
    }

    pub(super) async fn list(&self, kind: Kind) -> Result<Vec<api::Definition>, Status> {
        let request =
            api::ListDefinitionsRequest { kind: kind.name().to_owned(), ..Default::default() };
        Ok(self.admin.definitions.clone().list_definitions(request).await?.into_inner().definitions)
    }

    /// Restores the newest earlier version.
    pub(super) async fn restore(
        &self,
        kind: Kind,
        name: &str,
        secrets: &[(&str, &str)],
    ) -> Refusal {
        let (kind, name) = (kind.name().to_owned(), name.to_owned());
        let secrets = secrets.iter().map(|it| (it.0.to_owned(), it.1.to_owned())).collect();
        let request = api::RestoreVersionRequest { kind, name, secrets, ..Default::default() };
        refusal(AuditClient::new(self.admin.service.clone()).restore_version(request).await)
    }

    /// Applies a folder with these files.
    pub(super) async fn apply(&self, files: &[(Kind, &str, &Value)]) -> Result<Refusal> {
        let folder = TempDir::new()?;
        for (kind, name, document) in files {
            let subfolder = folder.path().join(kind.name());
            fs::create_dir_all(&subfolder)?;
            fs::write(subfolder.join(format!("{name}.json")), document.to_string())?;
        }
        let connection =
            format!("HostName={HOST};SharedAccessKeyName={};SharedAccessKey={KEY}", self.policy);
        let mut command = Command::new(program()?);
        command.args(["apply", "--connection-string", &connection, "-f"]).arg(folder.path());
        let output = programs::output(command.args(self.nodes.endpoint_arguments(0))).await?;
        Ok((!output.status.success()).then_some(String::from_utf8(output.stderr)?))
    }

    pub(super) async fn puts(&self, kind: Kind, name: &str, given: &Value) -> Result<Answers> {
        let mut answers = vec![("generic", self.put(kind, name, given).await)];
        answers.extend(self.rest("PUT", kind, name, given).await?);
        let Admin { service, mut authorities, mut cluster, .. } = self.admin.clone();
        let (name, document) = (name.to_owned(), given.to_string());
        let text = |key: &str| given[key].as_str().unwrap_or_default().to_owned();
        let typed = match kind {
            Kind::Authority => {
                let certificate_pem = text("certificate");
                call!(authorities, create_authority, CreateAuthorityRequest, name, certificate_pem)
            }
            Kind::Policy => {
                let (primary_key, permissions) =
                    (text("primaryKey"), vec![Permission::ServiceRead.into()]);
                let policy =
                    Some(api::Policy { name, primary_key, permissions, ..Default::default() });
                call!(cluster, put_policy, PutPolicyRequest, policy)
            }
            Kind::MqttUser => {
                let publish = serde_json::from_value(given["publish"].clone())?;
                let user = Some(api::MqttUser { name, publish, ..Default::default() });
                call!(MqttClient::new(service), put_mqtt_user, PutMqttUserRequest, user)
            }
            Kind::Job => {
                call!(JobsClient::new(service), schedule_job, ScheduleJobRequest, name, document)
            }
            Kind::Campaign => call!(
                CampaignsClient::new(service),
                start_campaign,
                StartCampaignRequest,
                name,
                document
            ),
            Kind::Configuration => call!(
                ConfigurationsClient::new(service),
                put_configuration,
                PutConfigurationRequest,
                name,
                document
            ),
            Kind::DeviceType => {
                call!(TypesClient::new(service), put_type, PutTypeRequest, name, document)
            }
            _ => return Ok(answers),
        };
        answers.push(("typed", typed));
        Ok(answers)
    }

    pub(super) async fn deletions(&self, kind: Kind, name: &str) -> Result<Answers> {
        let mut answers = vec![("generic", self.delete(kind, name).await)];
        answers.extend(self.rest("DELETE", kind, name, &Value::Null).await?);
        let Admin { service, mut authorities, mut cluster, mut firmware, .. } = self.admin.clone();
        let (name, id) = (name.to_owned(), name.to_owned());
        let typed = match kind {
            Kind::Authority => call!(authorities, delete_authority, DeleteAuthorityRequest, name),
            Kind::Policy => call!(cluster, delete_policy, DeletePolicyRequest, name),
            Kind::Firmware => call!(firmware, delete_firmware, DeleteFirmwareRequest, id),
            Kind::MqttUser => {
                call!(MqttClient::new(service), delete_mqtt_user, DeleteMqttUserRequest, name)
            }
            Kind::Campaign => {
                call!(CampaignsClient::new(service), delete_campaign, DeleteCampaignRequest, name)
            }
            Kind::Configuration => call!(
                ConfigurationsClient::new(service),
                delete_configuration,
                DeleteConfigurationRequest,
                name
            ),
            Kind::DeviceType => {
                call!(TypesClient::new(service), delete_type, DeleteTypeRequest, name)
            }
            _ => return Ok(answers),
        };
        answers.push(("typed", typed));
        Ok(answers)
    }

    pub(super) async fn reads(&self, of: Kind, name: &str) -> Result<Answers> {
        let Admin { service, mut authorities, mut cluster, mut definitions, mut firmware, .. } =
            self.admin.clone();
        let (kind, name) = (of.name().to_owned(), name.to_owned());
        let mut audit = AuditClient::new(service.clone());
        let mut answers = vec![
            ("generic", call!(definitions, get_definition, GetDefinitionRequest, kind, name)),
            ("list", refusal(self.list(of).await)),
            ("versions", call!(audit, list_versions, ListVersionsRequest, kind, name)),
            ("version", call!(audit, get_version, GetVersionRequest, kind, name)),
        ];
        answers.extend(self.rest("GET", of, &name, &Value::Null).await?);
        let typed = match of {
            Kind::Authority => call!(authorities, get_authority, GetAuthorityRequest, name),
            Kind::Policy => call!(cluster, list_policies, ListPoliciesRequest),
            Kind::Firmware => call!(firmware, list_firmware, ListFirmwareRequest),
            Kind::MqttUser => {
                call!(MqttClient::new(service), list_mqtt_users, ListMqttUsersRequest)
            }
            Kind::Job => call!(JobsClient::new(service), get_job, GetJobRequest, name),
            Kind::Campaign => {
                call!(CampaignsClient::new(service), get_campaign, GetCampaignRequest, name)
            }
            Kind::Configuration => call!(
                ConfigurationsClient::new(service),
                get_configuration,
                GetConfigurationRequest,
                name
            ),
            Kind::DeviceType => call!(TypesClient::new(service), get_type, GetTypeRequest, name),
            _ => return Ok(answers),
        };
        answers.push(("typed", typed));
        Ok(answers)
    }

    /// No answer if Azure's API cannot express the request.
    async fn rest(&self, method: &str, kind: Kind, name: &str, given: &Value) -> Result<Answers> {
        let is_patch = given["method"].is_null() && given["cancelled"].is_null();
        let (path, body) = match kind {
            Kind::Enrollment => ("enrollments", given.clone()),
            Kind::EnrollmentGroup => ("enrollmentGroups", given.clone()),
            Kind::Transfer if method != "PUT" => ("jobs", Value::Null),
            Kind::Configuration => {
                let content = json!({ "deviceContent": { "properties.desired.rate": 5 } });
                ("configurations", json!({ "content": content, "priority": given["priority"] }))
            }
            Kind::Job if method != "DELETE" && is_patch => {
                let (start, twin) = (&given["start"], json!({ "tags": given["tags"] }));
                (
                    "jobs/v2",
                    json!({ "type": "scheduleUpdateTwin", "updateTwin": twin, "startTime": start }),
                )
            }
            _ => return Ok(Vec::new()),
        };
        let mut https = Https::connect(self.nodes.https(0), &self.nodes.tls()?).await?;
        https.token = Some(self.admin.token().context("a token")?.to_owned());
        let request = format!("{method} /{path}/{name}?api-version=2021-04-12");
        let answer = https.ask(&request, &[], body.to_string().as_bytes()).await?;
        let text = String::from_utf8(answer.body)?;
        assert!(!text.contains("start: "), "REST uses Azure's names of fields: {text}");
        Ok(vec![("REST", (answer.status >= 400).then(|| text.replace("startTime: ", "start: ")))])
    }
}

fn refusal<T>(answer: Result<T, Status>) -> Refusal {
    answer.err().map(|status| status.message().to_owned())
}

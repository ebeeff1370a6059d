//! Transfers: jobs that import the registry from a file, or export it to one (Azure IoT Hub: REST API, import and export jobs).
//!
//! The node that runs a transfer writes its progress into the same document.
//!
//! ```json
//! {"output": "s3://backups/registry", "blob": "devices.txt", "status": "running", "progress": 40, "attempt": 1}
//! ```

use super::secrets::Secret;
use super::{Define, Definition, Existing, Kind, Members, Properties, Spec, WrittenBy, violation};
use crate::access::Permission;
use crate::document::{Object, Value, Violation};
use crate::documents::{members, text};
use crate::meta::MetaRefusal;
use crate::named::named;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// The URL of the container that an import reads. `None`: it is an export.
    pub input: Option<String>,
    /// The URL of the container for the export, or for the errors of the import.
    pub output: String,
    /// The name of the file with devices and modules.
    pub blob: String,
    /// The name of the file with configurations. `None`: they are left out.
    pub configurations_blob: Option<String>,
    pub excludes_keys: bool,
    pub status: TransferStatus,
    /// In per cent.
    pub progress: u32,
    /// How often a node has begun it. Only the newest attempt may write this document.
    pub attempt: u32,
    /// Why it failed, or how many lines were refused.
    pub problem: Option<String>,
}

named! {
    /// The names are those of Azure IoT Hub.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum TransferStatus {
        Enqueued = "enqueued",
        Running = "running",
        Completed = "completed",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

impl TransferStatus {
    pub fn is_active(self) -> bool {
        matches!(self, Self::Enqueued | Self::Running)
    }
}

impl Transfer {
    pub fn document(&self) -> Object {
        let mut document = members([
            ("output", text(&self.output)),
            ("blob", text(&self.blob)),
            ("excludeKeys", Value::Bool(self.excludes_keys)),
            ("status", text(self.status.name())),
            ("progress", Value::Integer(self.progress.into())),
            ("attempt", Value::Integer(self.attempt.into())),
        ]);
        let optional = [
            ("input", &self.input),
            ("configurationsBlob", &self.configurations_blob),
            ("problem", &self.problem),
        ];
        for (name, value) in optional {
            document.extend(value.as_ref().map(|value| (name.to_owned(), text(value))));
        }
        document
    }

    /// The same without the signatures in its URLs, which are secrets.
    pub fn unsigned(&self) -> Self {
        let bare = |url: &str| url.split('?').next().unwrap_or_default().to_owned();
        Self { input: self.input.as_deref().map(bare), output: bare(&self.output), ..self.clone() }
    }
}

impl Define for Transfer {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::RegistryWrite],
        write: &[Permission::RegistryWrite],
        written_by: WrittenBy::Hub(
            "the hub records an import or export: start one with POST /jobs/create",
        ),
        hub_fields: &[],
        secrets: &[("input", Secret::SecretUrl), ("output", Secret::SecretUrl)],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: None,
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let status = members.text("status")?.unwrap_or("enqueued");
        let status = TransferStatus::from_name(status);
        let output = members.text("output")?.ok_or_else(|| violation("output", "give a URL"))?;
        let blob = members.text("blob")?.ok_or_else(|| violation("blob", "name a file"))?;
        let transfer = Self {
            input: members.text("input")?.map(str::to_owned),
            output: output.to_owned(),
            blob: blob.to_owned(),
            configurations_blob: members.text("configurationsBlob")?.map(str::to_owned),
            excludes_keys: members.flag("excludeKeys", false)?,
            status: status.ok_or_else(|| violation("status", "it is unknown: leave it out"))?,
            progress: members.number("progress", 0, 0..=100)?,
            attempt: members.number("attempt", 0, 0..=1_000)?,
            problem: members.text("problem")?.map(str::to_owned),
        };
        members.end()?;
        Ok(transfer)
    }

    /// One transfer is active at a time.
    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        let mut others =
            all.of_kind(Kind::Transfer).filter_map(|other| Some((&other.name, other.transfer()?)));
        match others.find(|(known, other)| *known != name && other.status.is_active()) {
            Some((name, _)) if self.status.is_active() => {
                Err(MetaRefusal::TransferActive { name: name.clone() })
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl Definition {
    /// `None`: it is not a transfer.
    pub fn transfer(&self) -> Option<&Transfer> {
        if let Spec::Transfer(transfer) = &self.content.spec { Some(transfer) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::All;
    use crate::definitions::fixtures::{json, put};

    #[test]
    fn a_transfer_is_read_back_as_it_was_written_and_can_lose_its_signatures() {
        let text = r#"{"input":"https://a/in?sig=1","output":"https://a/out?sig=1","blob":"d",
            "configurationsBlob":"c","excludeKeys":true,"status":"failed","progress":40,"attempt":2,"problem":"p"}"#;
        let transfer = Transfer::read(&json(text)).expect("legal");
        assert_eq!(transfer.document(), json(text));
        assert_eq!(transfer.unsigned().document(), json(&text.replace("?sig=1", "")));
    }

    #[test]
    fn one_transfer_is_active_at_a_time() {
        let mut all = All::new();
        for (name, status, is_admitted) in [
            ("a", "enqueued", true),
            ("a", "running", true),
            ("b", "enqueued", false),
            ("b", "cancelled", true),
            ("a", "completed", true),
            ("c", "enqueued", true),
        ] {
            let text = format!(r#"{{"output":"s3://a","blob":"d","status":"{status}"}}"#);
            assert_eq!(
                put(&mut all, Kind::Transfer, name, &text).is_ok(),
                is_admitted,
                "{name} {status}"
            );
        }
    }
}

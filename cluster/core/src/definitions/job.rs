//! Jobs: a patch of the twin or a call of a method, once for each device that matches at the start (Azure IoT Hub: jobs).
//!
//! ```json
//! {"devices": "tags.site = 'north'", "start": "2027-01-01T02:00:00Z", "deadline": "1h", "desired": {"rate": 5}}
//! {"devices": "*", "start": "2027-01-01T02:00:00Z", "method": "reboot", "payload": "{\"delay\": 5}", "connectTimeout": "1m"}
//! ```
//!
//! The hub adds `cancelled` and `end`. Nothing else changes after the job is made. The work in a shard is in [`crate::job`].

use super::{
    DEFINITION_BYTES_MAX, Define, Definition, Existing, Kind, Members, Properties, Spec, WrittenBy,
    violation,
};
use crate::access::Permission;
use crate::document::{self, Object, Value, Violation};
use crate::documents::{iso_time, members, parse_time, text};
use crate::ids::LogTime;
use crate::job::{Counts, JobKey};
use crate::meta::MetaRefusal;
use crate::method::MethodName;
use crate::named::named;
use crate::query::Target;
use crate::twin;

/// Jobs that are scheduled or running.
const OPEN_MAX: usize = 100;
/// Jobs together with those that have ended.
const KEPT_MAX: usize = 10_000;
/// Leaves room for the members that the hub adds.
const NEW_BYTES_MAX: usize = DEFINITION_BYTES_MAX - 1024;

#[derive(Debug, Clone, PartialEq)]
pub struct Job {
    pub target: Target,
    pub action: Action,
    pub start: LogTime,
    /// After this many seconds, the job starts work on no more devices.
    pub seconds: u32,
    pub is_cancelled: bool,
    /// `None` until the job has ended in all shards.
    pub end: Option<JobEnd>,
}

/// The action of a job on each device.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    Patch { tags: Option<Object>, desired: Option<Object> },
    Call(JobCall),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobCall {
    pub name: MethodName,
    /// JSON text, because a payload may have keys that a definition cannot have.
    pub payload: String,
    pub connect_seconds: u32,
    pub response_seconds: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobEnd {
    pub at: LogTime,
    /// Each device has its result.
    pub is_complete: bool,
    pub counts: Counts,
}

named! {
    /// The names are those of Azure IoT Hub.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum JobStatus {
        Scheduled = "scheduled",
        Running = "running",
        /// Each device has its result, which may be a failure.
        Completed = "completed",
        /// The time ran out.
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

impl Action {
    /// As Azure IoT Hub names it.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Patch { .. } => "scheduleUpdateTwin",
            Self::Call(_) => "scheduleDeviceMethod",
        }
    }

    fn read(members: &mut Members<'_>) -> Result<Self, Violation> {
        let (tags, desired) = (members.object("tags")?, members.object("desired")?);
        match (members.text("method")?, tags.or(desired)) {
            (None, Some(_)) => {
                twin::check_patch(tags, desired)?;
                Ok(Self::Patch { tags: tags.cloned(), desired: desired.cloned() })
            }
            (Some(name), None) => Ok(Self::Call(JobCall {
                name: name
                    .parse::<MethodName>()
                    .map_err(|wrong| violation("method", wrong.to_string()))?,
                payload: members.text("payload")?.unwrap_or("null").to_owned(),
                connect_seconds: members.duration("connectTimeout", 0, 0..=300)?,
                response_seconds: members.duration("responseTimeout", 30, 1..=300)?,
            })),
            _ => {
                Err(violation("", "give either a method, or a patch of tags or desired properties"))
            }
        }
    }
}

impl Job {
    /// The longest deadline, as in Azure IoT Hub.
    pub const SECONDS_MAX: u32 = 172_800;

    pub fn key(&self, name: &str) -> JobKey {
        JobKey { start: self.start, name: name.to_owned() }
    }

    pub fn status(&self, now: LogTime) -> JobStatus {
        match self.end {
            _ if self.is_cancelled => JobStatus::Cancelled,
            Some(end) if end.is_complete => JobStatus::Completed,
            Some(_) => JobStatus::Failed,
            None if now < self.start => JobStatus::Scheduled,
            None => JobStatus::Running,
        }
    }

    /// Whether the shards have something to do for it, if only to end it.
    pub fn is_due(&self, now: LogTime) -> bool {
        self.end.is_none() && (self.is_cancelled || now >= self.start)
    }

    /// Whether it must take on no more devices.
    pub fn must_stop(&self, now: LogTime) -> bool {
        self.is_cancelled || now >= self.start.plus_ms(u64::from(self.seconds) * 1000)
    }
}

impl JobEnd {
    /// The member `end` of the job's document.
    pub fn document(self) -> Object {
        members([
            ("time", text(iso_time(self.at))),
            ("complete", Value::Bool(self.is_complete)),
            ("devices", Value::Integer(self.counts.devices.into())),
            ("succeeded", Value::Integer(self.counts.succeeded.into())),
            ("failed", Value::Integer(self.counts.failed.into())),
        ])
    }

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let (at, is_complete) = (time(&mut members, "time")?, members.flag("complete", false)?);
        let devices = members.number("devices", 0, 0..=u32::MAX)?;
        let succeeded = members.number("succeeded", 0, 0..=devices)?;
        let failed = members.number("failed", 0, 0..=devices - succeeded)?;
        members.end()?;
        Ok(Self { at, is_complete, counts: Counts { devices, running: 0, succeeded, failed } })
    }
}

fn time(members: &mut Members<'_>, key: &str) -> Result<LogTime, Violation> {
    let time = members.text(key)?.and_then(parse_time);
    time.ok_or_else(|| violation(key, "give a time such as 2027-01-01T02:00:00Z"))
}

impl Define for Job {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ServiceRead],
        write: &[Permission::ServiceConnect],
        written_by: WrittenBy::ClientsOnce,
        hub_fields: &["end", "cancelled"],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: None,
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let devices = members.text("devices")?.filter(|text| !text.trim().is_empty());
        let devices =
            devices.ok_or_else(|| violation("devices", "give a condition, or * for all"))?;
        let job = Self {
            target: Target::parse(devices)
                .map_err(|wrong| violation("devices", wrong.to_string()))?,
            action: Action::read(&mut members)?,
            start: time(&mut members, "start")?,
            seconds: members.duration("deadline", Self::SECONDS_MAX, 1..=Self::SECONDS_MAX)?,
            is_cancelled: members.flag("cancelled", false)?,
            end: members.object("end")?.map(JobEnd::read).transpose()?,
        };
        members.end()?;
        if !job.is_cancelled && job.end.is_none() {
            document::check_size(document, NEW_BYTES_MAX)?;
        }
        Ok(job)
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        if let Some(former) = all.get(Kind::Job, name).and_then(Definition::job) {
            let is_cancelled = former.is_cancelled || self.is_cancelled;
            let allowed = Self { is_cancelled, end: self.end, ..former.clone() };
            let is_allowed = self == former || former.end.is_none() && *self == allowed;
            return is_allowed
                .then_some(())
                .ok_or_else(|| MetaRefusal::JobIsFixed { name: name.to_owned() });
        }
        let jobs = || all.of_kind(Kind::Job).filter_map(Definition::job);
        let open = jobs().chain([self]).filter(|job| job.end.is_none()).count();
        if open > OPEN_MAX || jobs().count() >= KEPT_MAX {
            return Err(MetaRefusal::TooManyJobs { open: OPEN_MAX, kept: KEPT_MAX });
        }
        Ok(())
    }
}

impl Definition {
    /// `None`: it is not a job.
    pub fn job(&self) -> Option<&Job> {
        if let Spec::Job(job) = self.content.spec() { Some(job) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::definitions::All;
    use crate::definitions::fixtures::{assert_room, parsed, with};
    use crate::testing::{define, object};

    fn put(all: &mut All, name: &str, document: &str) -> Result<(), MetaRefusal> {
        let mut document = object(document);
        document.insert("start".to_owned(), text("2027-01-01T02:00:00Z"));
        define(all, Kind::Job, name, document)
    }

    #[test]
    fn a_job_can_be_cancelled_and_not_changed_otherwise() {
        let (all, fixed) = (&mut All::new(), Err(MetaRefusal::JobIsFixed { name: "a".to_owned() }));
        put(all, "a", "{devices:*,method:stop}").expect("new");
        assert_eq!(put(all, "a", "{devices:*,method:go}"), fixed);
        put(all, "a", "{devices:*,method:stop,cancelled:true}").expect("cancelled");
        assert_eq!(put(all, "a", "{devices:*,method:stop}"), fixed);
    }

    #[test]
    fn a_job_needs_devices_one_action_and_room() {
        let all = &mut All::new();
        for wrong in
            ["{method:a}", "{devices:*}", "{devices:*,method:a,tags:{}}", "{devices:x=1,tags:{}}"]
        {
            assert!(
                matches!(put(all, "a", wrong), Err(MetaRefusal::InvalidDefinition { .. })),
                "{wrong}"
            );
        }
        for number in 0..=OPEN_MAX {
            let made = put(all, &number.to_string(), "{devices:*,tags:{a:null}}");
            assert_eq!(made.is_ok(), number < OPEN_MAX);
        }
    }

    fn call() -> Object {
        let start = "1970-01-01T00:00:01Z";
        parsed(json!({"devices": "*", "method": "stop", "start": start, "deadline": "2s"}))
    }

    fn end(is_complete: bool) -> JobEnd {
        let counts = Counts { devices: 6, running: 0, succeeded: 2, failed: 4 };
        JobEnd { at: LogTime::new(9_000), is_complete, counts }
    }

    fn ended(end: JobEnd) -> Object {
        call().into_iter().chain([("end".to_owned(), Value::Object(end.document()))]).collect()
    }

    #[test]
    fn a_job_runs_from_its_start_to_its_deadline_unless_it_is_cancelled() {
        let job = Job::read(&call()).unwrap();
        for (is_cancelled, end, now, expected) in [
            (false, None, 999, (JobStatus::Scheduled, false, false)),
            (false, None, 1_000, (JobStatus::Running, true, false)),
            (false, None, 2_999, (JobStatus::Running, true, false)),
            (false, None, 3_000, (JobStatus::Running, true, true)),
            (true, None, 999, (JobStatus::Cancelled, true, true)),
            (false, Some(end(true)), 9_000, (JobStatus::Completed, false, true)),
            (false, Some(end(false)), 9_000, (JobStatus::Failed, false, true)),
        ] {
            let (job, now) = (Job { is_cancelled, end, ..job.clone() }, LogTime::new(now));
            assert_eq!((job.status(now), job.is_due(now), job.must_stop(now)), expected);
        }
        let patch = Action::Patch { tags: None, desired: None };
        assert_eq!(
            [job.action.name(), patch.name()],
            ["scheduleDeviceMethod", "scheduleUpdateTwin"]
        );
    }

    #[test]
    fn the_end_of_a_job_adds_up_and_is_final() {
        assert_eq!(Job::read(&ended(end(true))).unwrap().end, Some(end(true)));
        let counts = Counts { failed: 5, ..end(true).counts };
        assert_eq!(Job::read(&ended(JobEnd { counts, ..end(true) })).unwrap_err().path, "failed");
        let all = &mut All::new();
        let puts = [call(), ended(end(true)), ended(end(true)), ended(end(false)), call()];
        assert_eq!(
            puts.map(|it| define(all, Kind::Job, "a", it).is_ok()),
            [true, true, true, false, false]
        );
    }

    #[test]
    fn a_new_job_leaves_room_for_its_end_and_a_hub_keeps_10_000() {
        let room = 64_512 - document::size(&call()) - "payload".len();
        let of = |more: usize, is_cancelled: Option<bool>| {
            let mut job = with(&call(), json!({"payload": "x".repeat(room + more)}));
            job.extend(is_cancelled.map(|it| ("cancelled".to_owned(), Value::Bool(it))));
            Job::read(&job).is_ok()
        };
        assert_eq!([of(0, None), of(1, None), of(1, Some(true))], [true, false, true]);
        assert_room(Kind::Job, [&ended(end(true)), &call()], 10_000);
    }
}

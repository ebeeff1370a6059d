//! Produces events to a topic of Apache Kafka, or of a service that speaks its protocol, such as Azure Event Hubs.
//!
//! The key is the device, so that a partition has all its events, in their order. The value is the body as the device sent it. Headers
//! say the rest. The client is no idempotent producer: consumers drop duplicates by the header `drover-id`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_base::tls::trust;
use drover_cluster::consumers::{Batch, Routed, Sink, SinkError};
use drover_core::definitions::Route;
use drover_edge::routed_properties;
use futures::future::{BoxFuture, try_join_all};
use percent_encoding::percent_decode_str;
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use rustls::ClientConfig;
use tokio::sync::Mutex;

use super::in_time;

/// The client repeats requests itself, for example when a partition has a new leader. Its last error is shown after this time.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);
/// Brokers refuse batches of more than 1 MB, by default.
const BATCH: Batch = Batch { messages: 500, bytes: 256 * 1024, wait: Duration::ZERO };
/// The client allocates the length that a response announces. This fits the metadata of 300,000 partitions.
const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug)]
pub(super) struct Kafka {
    cluster: Cluster,
    /// The partitions of the topic. `None` before the first batch and after a failure.
    partitions: Mutex<Option<Vec<PartitionClient>>>,
}

/// What the URL of a route says.
#[derive(Debug)]
struct Cluster {
    /// `host:port` of brokers that know the others.
    brokers: Vec<String>,
    topic: String,
    tls: Option<Arc<ClientConfig>>,
    login: Option<SaslConfig>,
}

impl Cluster {
    fn of(route: &Route) -> Result<Self, String> {
        let example = "url: use kafka://broker:9092/topic, or kafka+ssl:// for TLS";
        let (scheme, rest) = route.url.split_once("://").ok_or(example)?;
        let (rest, parameters) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, topic) = rest.split_once('/').unwrap_or((rest, ""));
        if topic.is_empty() || topic.contains('/') {
            return Err(format!("{example}: there is no topic in it"));
        }
        let (user, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let is_secure = scheme == "kafka+ssl";
        let port = if is_secure { 9093 } else { 9092 };
        let broker = |host: &str| {
            if host.contains(':') { host.to_owned() } else { format!("{host}:{port}") }
        };
        let user = percent_decode_str(user).decode_utf8_lossy().into_owned();
        Ok(Self {
            brokers: hosts.split(',').map(broker).collect(),
            topic: topic.to_owned(),
            tls: is_secure.then(|| trust::client_config(route.ca.as_deref())).transpose()?,
            login: login(user, route, parameters)?,
        })
    }

    async fn open(&self) -> Result<Vec<PartitionClient>, String> {
        let retries = BackoffConfig {
            max_backoff: Duration::from_secs(1),
            deadline: Some(GIVE_UP_AFTER),
            ..BackoffConfig::default()
        };
        let mut client = ClientBuilder::new(self.brokers.clone())
            .client_id("drover")
            .max_message_size(RESPONSE_BYTES_MAX);
        if let Some(tls) = &self.tls {
            client = client.tls_config(Arc::clone(tls));
        }
        if let Some(login) = &self.login {
            client = client.sasl_config(login.clone());
        }
        let client = client.backoff_config(retries).build().await.map_err(explained)?;
        let topics = client.list_topics().await.map_err(explained)?;
        let Some(topic) = topics.into_iter().find(|topic| topic.name == self.topic) else {
            let Self { topic, .. } = self;
            return Err(format!(
                "there is no topic {topic}: create it, or let the user describe it"
            ));
        };
        let partition =
            |number| client.partition_client(&self.topic, number, UnknownTopicHandling::Error);
        try_join_all(topic.partitions.into_iter().map(partition)).await.map_err(explained)
    }
}

/// How to log in. `None`: the URL names no user.
fn login(user: String, route: &Route, parameters: &str) -> Result<Option<SaslConfig>, String> {
    let mechanism = match parameters {
        "" | "sasl=PLAIN" => SaslConfig::Plain,
        "sasl=SCRAM-SHA-256" => SaslConfig::ScramSha256,
        "sasl=SCRAM-SHA-512" => SaslConfig::ScramSha512,
        _ => {
            return Err(
                "url: after ? can stand sasl=PLAIN, sasl=SCRAM-SHA-256 or sasl=SCRAM-SHA-512"
                    .to_owned(),
            );
        }
    };
    if user.is_empty() {
        return Ok(None);
    }
    let Some(password) = &route.password else {
        return Err("password: give the password of the user in the URL".to_owned());
    };
    Ok(Some(mechanism(Credentials::new(user, password.expose().to_owned()))))
}

impl Kafka {
    pub(super) fn new(route: &Route) -> Result<Self, String> {
        Ok(Self { cluster: Cluster::of(route)?, partitions: Mutex::new(None) })
    }

    async fn produce(&self, messages: &[Routed]) -> Result<(), SinkError> {
        let mut kept = self.partitions.lock().await;
        // They are put back only after a success: new ones find out how the cluster looks now.
        let partitions = match kept.take() {
            Some(partitions) => partitions,
            None => self.cluster.open().await?,
        };
        let mut batches: BTreeMap<usize, Vec<Record>> = BTreeMap::new();
        for message in messages {
            let partition =
                partition_of(message.stored.device.as_str().as_bytes(), partitions.len());
            batches.entry(partition).or_default().push(record(message)?);
        }
        let produced = batches.into_iter().map(|(partition, records)| {
            partitions[partition].produce(records, Compression::NoCompression)
        });
        try_join_all(produced).await.map_err(classified)?;
        *kept = Some(partitions);
        Ok(())
    }
}

fn record(message: &Routed) -> Result<Record, String> {
    let content = message.content().map_err(|error| error.to_string())?;
    let headers = routed_properties::all(message, &content).into_iter();
    let at_ms = message.stored.at.get().cast_signed();
    Ok(Record {
        key: Some(message.stored.device.as_str().into()),
        value: Some(content.body.to_vec()),
        headers: headers.map(|(name, value)| (name, value.into_bytes())).collect(),
        timestamp: DateTime::from_timestamp_millis(at_ms).unwrap_or_default(),
    })
}

/// The partition that Kafka's own clients choose for a key, so that other producers can join in.
fn partition_of(key: &[u8], partitions: usize) -> usize {
    (murmur2(key) & 0x7fff_ffff) as usize % partitions.max(1)
}

/// `MurmurHash2` with the seed of Kafka (`org.apache.kafka.common.utils.Utils`).
fn murmur2(bytes: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ bytes.len() as u32;
    let words = bytes.chunks_exact(4);
    let rest = words.remainder();
    for word in words {
        let word = u32::from_le_bytes([word[0], word[1], word[2], word[3]]).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (word ^ word >> 24).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let tail = rest.iter().rev().fold(0, |tail, byte| tail << 8 | u32::from(*byte));
        hash = (hash ^ tail).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> 13).wrapping_mul(FACTOR);
    hash ^ hash >> 15
}

fn classified(error: Error) -> SinkError {
    use ProtocolError::{InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge};
    let rejections = [MessageTooLarge, RecordListTooLarge, InvalidRecord, InvalidTimestamp];
    if let Error::ServerError { protocol_error, .. } = &error
        && rejections.contains(protocol_error)
    {
        return SinkError::Rejected(explained(error));
    }
    explained(error).into()
}

/// The error of the client, with what an operator can do.
fn explained(error: Error) -> String {
    let text = super::explained(error.to_string());
    let advice = [
        ("SaslAuthenticationFailed", "check the user in the URL, and the password"),
        ("unsupported sasl mechanism", "name another in the URL, such as ?sasl=SCRAM-SHA-512"),
        ("TopicAuthorizationFailed", "let the user write to the topic"),
        ("MessageTooLarge", "raise max.message.bytes of the topic"),
    ];
    let advice = advice.iter().find(|(mark, _)| text.contains(mark));
    advice.map_or(text.clone(), |(_, advice)| format!("{text}: {advice}"))
}

impl Sink for Kafka {
    fn batch(&self) -> Batch {
        BATCH
    }

    fn take<'a>(&'a self, messages: &'a [Routed]) -> BoxFuture<'a, Result<(), SinkError>> {
        in_time(self.produce(messages), "the cluster has not answered")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values of Kafka's own `UtilsTest`.
    #[test]
    fn a_key_is_hashed_as_by_kafkas_own_clients() {
        for (key, expected) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), expected, "{key}");
        }
    }
}

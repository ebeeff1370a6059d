//! The gRPC client of the command line: its endpoint, its CA and its credential.
//!
//! Each has an option and an environment variable. Without them a command uses the folder of `drover dev`, which has
//! the connection string of an administrator and the CA. So commands on a developer's machine need no options.
//! A session of `drover login` goes before that folder, and a connection string goes before both.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use drover_base::credentials::connection_string::{ConnectionString, Subject};
use drover_base::credentials::{OMIT_SECRETS, policy_token, session};
use drover_base::encryption::EncryptedText;
use drover_base::tls::trust::Trusted;
use drover_base::{clock, tls, user_input};
use drover_core::device::Key;
use drover_proto::admin::backups_client::BackupsClient;
use drover_proto::admin::commands_client::CommandsClient;
use drover_proto::admin::definitions_client::DefinitionsClient;
use drover_proto::admin::twins_client::TwinsClient;
use drover_proto::admin::{Call, ClusterStatus, GetStatusRequest, Paged, StreamCall};
use http::uri::PathAndQuery;
use prost::Message;
use prost::bytes::{Buf as _, BufMut as _, Bytes};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{ClientTlsConfig, Endpoint};
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::endpoints::Endpoints;
use super::output::Form;
use super::saved_login::SavedLogin;
use super::{Failure, times};

/// The usual port of the API.
const PORT_DEFAULT: u16 = 7443;
/// A token is made for each call. A call can follow a stream for long.
const TOKEN_LIFE_S: u64 = 24 * 60 * 60;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Ten years. gRPC cannot express every duration, and tonic panics at a longer one than it can.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_hours(10 * 365 * 24);
/// Pages of messages with bodies can be large.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Options of every command that calls a hub.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Connection")]
pub struct HubArguments {
    /// Connection string of an access policy: HostName=…;SharedAccessKeyName=…;SharedAccessKey=…
    #[arg(
        long,
        env = "DROVER_CONNECTION_STRING",
        hide_env_values = true,
        value_name = "TEXT",
        global = true
    )]
    connection_string: Option<String>,
    /// URL of the API, such as <https://hub.example:7443> [default: the host of the connection string]. Separate several URLs
    /// with commas to try them in order.
    #[arg(
        long = "endpoint",
        env = "DROVER_ENDPOINT",
        value_name = "URL",
        value_delimiter = ',',
        global = true
    )]
    endpoints: Vec<String>,
    /// Trust only the CA or self-signed certificate in this PEM file [default: the system's CAs and the profile's CA].
    #[arg(long, env = "DROVER_CA", value_name = "FILE", global = true)]
    ca: Option<PathBuf>,
    /// Folder with admin.connection and ca.pem, as `drover dev` creates it [default: the folder of `drover dev`, or
    /// else /var/lib/drover].
    #[arg(long, env = "DROVER_PROFILE", value_name = "FOLDER", global = true)]
    profile: Option<PathBuf>,
    /// How long to wait for a response.
    #[arg(long, env = "DROVER_TIMEOUT", value_name = "DURATION", default_value = "30s", value_parser = times::length, global = true)]
    timeout: Duration,
    /// Print one JSON object per line instead of a table.
    #[arg(long, global = true)]
    json: bool,
    /// The command is about one node, so it does not use the stored login.
    #[arg(skip)]
    ignores_login: bool,
}

/// Adds the caller's credential to each call.
#[derive(Clone)]
pub(crate) enum Credential {
    /// A new token for each call, signed with the key of an access policy.
    Policy {
        host: String,
        policy: String,
        key: Key,
    },
    Bootstrap {
        token: String,
    },
    /// The session of a user. The token is empty for the methods that sign in.
    Session {
        token: String,
    },
}

impl Credential {
    fn authorization(&self) -> String {
        match self {
            Self::Policy { host, policy, key } => {
                let expires_s = clock::unix_ms() / 1_000 + TOKEN_LIFE_S;
                policy_token(host, policy, key, expires_s)
            }
            Self::Bootstrap { token } => format!("Bearer {token}"),
            Self::Session { token } => format!("{}{token}", session::SCHEME).trim().to_owned(),
        }
    }
}

impl Interceptor for Credential {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let mut authorization: MetadataValue<Ascii> = self
            .authorization()
            .parse()
            .map_err(|_| Status::invalid_argument("the credential is not plain ASCII text"))?;
        authorization.set_sensitive(true);
        request.metadata_mut().insert("authorization", authorization);
        Ok(request)
    }
}

type Authorized = InterceptedService<Endpoints, Credential>;

/// A client for the API of a hub. It connects with the first call.
#[derive(Clone)]
pub struct Client {
    channel: Endpoints,
    credential: Credential,
    timeout: Duration,
    omits_secrets: bool,
}

impl Client {
    /// A client whose answers have no keys or other secrets, so that the audit log records no read of them.
    pub(crate) fn without_secrets(&self) -> Self {
        Self { omits_secrets: true, ..self.clone() }
    }

    /// A client for a list whose table shows no secrets, and whose JSON does.
    pub(crate) fn for_list(&self, form: Form) -> Self {
        Self { omits_secrets: form == Form::People, ..self.clone() }
    }

    /// Calls the method after which the request is named, with the usual deadline.
    pub(crate) async fn call<R: Call>(&self, message: R) -> Result<R::Response, Status> {
        self.send(self.request(message)).await
    }

    /// The same for a request with its own deadline, or none.
    pub(crate) async fn send<R: Call>(&self, request: Request<R>) -> Result<R::Response, Status> {
        let response = self.unary(R::PATH, request.map(|it| it.encode_to_vec())).await?;
        Message::decode(response).map_err(|error| Status::internal(error.to_string()))
    }

    /// Takes and returns encoded messages, so that tonic's client is compiled once, and not for each method.
    async fn unary(&self, path: &'static str, request: Request<Vec<u8>>) -> Result<Bytes, Status> {
        let path = PathAndQuery::from_static(path);
        Ok(self.ready().await?.unary(request, path, Encoded).await?.into_inner())
    }

    pub(crate) async fn stream<R: StreamCall>(
        &self,
        message: R,
    ) -> Result<Streaming<R::Response>, Status> {
        let (request, path) = (Request::new(message), PathAndQuery::from_static(R::PATH));
        let mut grpc = self.ready().await?;
        Ok(grpc.server_streaming(request, path, ProstCodec::default()).await?.into_inner())
    }

    pub(crate) fn pages<R: Paged>(&self, request: R) -> Pages<'_, R> {
        Pages { client: self, request, has_more: true }
    }

    /// The `items` of all pages.
    pub(crate) async fn all<R: Paged, T>(
        &self,
        request: R,
        items: impl Fn(R::Response) -> Vec<T>,
    ) -> Result<Vec<T>, Status> {
        let (mut pages, mut all) = (self.pages(request), Vec::new());
        while let Some(page) = pages.next().await? {
            all.extend(items(page));
        }
        Ok(all)
    }

    pub async fn cluster_status(&self) -> Result<ClusterStatus, Failure> {
        Ok(self.call(GetStatusRequest {}).await?)
    }

    // These services have methods that share a type of request, or that take a stream of requests.

    pub(crate) fn twins(&self) -> TwinsClient<Authorized> {
        TwinsClient::new(self.authorized()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn commands(&self) -> CommandsClient<Authorized> {
        CommandsClient::new(self.authorized()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn definitions(&self) -> DefinitionsClient<Authorized> {
        DefinitionsClient::new(self.authorized()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn backups(&self) -> BackupsClient<Authorized> {
        BackupsClient::new(self.authorized()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    async fn ready(&self) -> Result<Grpc<Authorized>, Status> {
        let mut grpc = Grpc::new(self.authorized()).max_decoding_message_size(ANSWER_BYTES_MAX);
        grpc.ready()
            .await
            .map_err(|error| Status::unknown(format!("the client is not ready: {error}")))?;
        Ok(grpc)
    }

    fn authorized(&self) -> Authorized {
        InterceptedService::new(self.channel.clone(), self.credential.clone())
    }

    /// A request with a deadline. Streams have none, because they may be followed for ever.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout.min(TIMEOUT_MAX));
        if self.omits_secrets {
            request.metadata_mut().insert(OMIT_SECRETS, MetadataValue::from_static("1"));
        }
        request
    }
}

/// The codec of messages that the caller encodes and decodes.
struct Encoded;

impl Codec for Encoded {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Reads a list page by page.
pub(crate) struct Pages<'a, R> {
    client: &'a Client,
    /// The request for the next page.
    pub(crate) request: R,
    has_more: bool,
}

impl<R: Paged> Pages<'_, R> {
    pub(crate) async fn next(&mut self) -> Result<Option<R::Response>, Status> {
        if !self.has_more {
            return Ok(None);
        }
        let page = self.client.call(self.request.clone()).await?;
        self.has_more = self.request.advance(&page);
        Ok(Some(page))
    }
}

impl HubArguments {
    pub fn form(&self) -> Form {
        if self.json { Form::Json } else { Form::People }
    }

    /// The client of the signed-in user, or of an access policy. Must be called within a tokio runtime.
    pub fn client(&self) -> Result<Client, Failure> {
        if let Some(login) = self.login()? {
            return self.client_of(&login);
        }
        let connection = self.connection_string()?;
        let Subject::Policy(policy) = &connection.subject else {
            return Err(Failure::Usage(
                "this is a device's connection string: use one with SharedAccessKeyName".to_owned(),
            ));
        };
        let host = connection.host_name.clone();
        let of_host = self.endpoints_of(&host);
        let endpoints = if self.endpoints.is_empty() { &of_host } else { &self.endpoints };
        let (policy, key) = (policy.clone(), connection.key.clone());
        self.connect(endpoints, Credential::Policy { host, policy, key })
    }

    /// The session that commands use. `None`: they use an access policy.
    pub(crate) fn login(&self) -> Result<Option<SavedLogin>, Failure> {
        let file = self.login_file().filter(|_| !self.has_connection_string());
        file.map_or(Ok(None), |file| SavedLogin::read(&file))
    }

    pub(crate) fn login_file(&self) -> Option<PathBuf> {
        SavedLogin::file(self.profile.as_deref()).filter(|_| !self.ignores_login)
    }

    pub(crate) fn has_connection_string(&self) -> bool {
        self.connection_string.is_some()
    }

    /// A login without a token, for the hub that the options name, or else that of the last login or of the profile.
    pub(crate) fn new_login(&self) -> Result<SavedLogin, Failure> {
        let token = String::new();
        if let (true, Ok(Some(last))) = (self.endpoints.is_empty(), self.login()) {
            return Ok(SavedLogin { token, ..last });
        }
        let mut endpoints = self.endpoints.clone();
        if endpoints.is_empty() {
            let advice = "name the hub, such as --endpoint https://hub.example:7443";
            let known = self.connection_string().map_err(|_| Failure::Usage(advice.to_owned()))?;
            endpoints = self.endpoints_of(&known.host_name);
        }
        let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
        let (ca, profile) = (self.ca.clone().map(absolute), self.profile().map(absolute));
        Ok(SavedLogin { endpoints, ca, profile, token })
    }

    pub(crate) fn client_of(&self, login: &SavedLogin) -> Result<Client, Failure> {
        if let Some(other) = self.endpoints.iter().find(|it| !login.endpoints.contains(it)) {
            return Err(Failure::Usage(format!(
                "you have signed in at {}: run drover login for {other}, or drover logout",
                login.endpoints.join(", ")
            )));
        }
        let endpoints = if self.endpoints.is_empty() { &login.endpoints } else { &self.endpoints };
        let ca = self.ca.clone().or_else(|| login.ca.clone());
        let options = Self { ca, profile: login.profile.clone(), ..self.clone() };
        options.connect(endpoints, Credential::Session { token: login.token.clone() })
    }

    /// The client for a hub that has no policies yet. It uses the bootstrap token of a node.
    pub(crate) fn bootstrap_client(&self, token: &str) -> Result<Client, Failure> {
        let local = format!("https://localhost:{PORT_DEFAULT}");
        // A bootstrap token is valid at one node only, so no other endpoint is tried.
        let endpoint = self.endpoints.first().cloned().unwrap_or(local);
        self.connect(&[endpoint], Credential::Bootstrap { token: token.to_owned() })
    }

    /// The host name of the login or the connection string, without the port. It may be that of one node.
    pub(crate) fn host_name(&self) -> Result<String, Failure> {
        if let Some(endpoint) = self.login()?.and_then(|login| login.endpoints.into_iter().next()) {
            return Ok(host_of(&endpoint).to_owned());
        }
        let host = self.connection_string()?.host_name;
        Ok(host.rsplit_once(':').map_or(host.as_str(), |(name, _)| name).to_owned())
    }

    pub(crate) fn connection_string(&self) -> Result<ConnectionString, Failure> {
        let text = match &self.connection_string {
            Some(text) => text.clone(),
            None => self.saved_connection_string()?,
        };
        let parsed = text.trim().parse();
        parsed.map_err(|problem| {
            Failure::Usage(format!("the connection string is not valid: {problem}"))
        })
    }

    /// The key file that the node of the profile folder uses, if that node has written an encrypted `admin.connection`.
    pub(crate) fn key_file_of_node(&self) -> Option<PathBuf> {
        EncryptedText::parse(&self.saved_connection()?).map(|saved| saved.key_file)
    }

    fn saved_connection(&self) -> Option<String> {
        user_input::read_text(&self.profile()?.join("admin.connection")).ok()
    }

    fn saved_connection_string(&self) -> Result<String, Failure> {
        let text = self.saved_connection();
        if let Some(encrypted) = text.as_deref().and_then(EncryptedText::parse) {
            let locked =
                |error| Failure::Usage(format!("admin.connection is encrypted, and {error}"));
            return encrypted.decrypt().map_err(locked);
        }
        text.ok_or_else(|| {
            Failure::Usage(
                "no hub is given: start one with `drover dev`, sign in with `drover login`, use sudo for the one installed on this machine, or give --connection-string or DROVER_CONNECTION_STRING \
                 (HostName=…;SharedAccessKeyName=…;SharedAccessKey=…)"
                    .to_owned(),
            )
        })
    }

    fn profile(&self) -> Option<PathBuf> {
        let usual = usual_profile().into_iter().chain([drover_base::config::Node::default().data]);
        let mut found = usual.filter(|folder| {
            folder.join("ca.pem").exists() || folder.join("admin.connection").exists()
        });
        self.profile.clone().or_else(|| found.next())
    }

    /// The default options for the hub whose folder this is.
    pub(crate) fn of_profile(folder: &Path) -> Self {
        Self {
            connection_string: None,
            endpoints: Vec::new(),
            ca: None,
            profile: Some(folder.to_owned()),
            timeout: Duration::from_secs(30),
            json: false,
            ignores_login: true,
        }
    }

    /// The options for the node with this data folder, whichever hub the environment names.
    pub fn of_folder(&self, data: &Path) -> Self {
        let profile = Some(data.to_owned());
        let local = Self { profile, ignores_login: true, ..self.clone() };
        Self { connection_string: None, endpoints: Vec::new(), ca: None, ..local }
    }

    /// The CA given by option; else the one in the profile folder, if that folder is about the same hub.
    pub(crate) fn ca_file(&self) -> Option<PathBuf> {
        self.ca.clone().or_else(|| self.profile_file("ca.pem"))
    }

    /// A file of the profile folder, if it exists and that folder is about the same hub.
    pub(crate) fn profile_file(&self, name: &str) -> Option<PathBuf> {
        let saved = self.profile()?.join(name);
        (self.is_of_profile() && saved.exists()).then_some(saved)
    }

    fn is_of_profile(&self) -> bool {
        let Some(given) = &self.connection_string else { return true };
        let given = host_in(given).map(|host| self.with_port_of_profile(&host));
        let saved = self.saved_connection_string().ok();
        saved.is_none_or(|saved| host_in(&saved) == given)
    }

    /// The URLs of the API for the host of the connection string. The profile of a development cluster lists all its nodes.
    fn endpoints_of(&self, host: &str) -> Vec<String> {
        match self.profile_file("endpoints").and_then(|file| user_input::read_text(&file).ok()) {
            Some(listed) => listed.lines().map(str::to_owned).collect(),
            None => vec![endpoint_of(&self.with_port_of_profile(host))],
        }
    }

    /// `drover policies connection-string` prints no port. If `--profile` has the same host, its port is meant.
    fn with_port_of_profile(&self, host: &str) -> String {
        let saved = self.profile.as_ref().and_then(|_| self.saved_connection_string().ok());
        let of_profile = saved.as_deref().and_then(host_in);
        of_profile.filter(|it| without_port(it) == host).unwrap_or_else(|| host.to_owned())
    }

    fn connect(&self, endpoints: &[String], credential: Credential) -> Result<Client, Failure> {
        // With several endpoints, a host that does not answer must not delay the others for long.
        let patience = if endpoints.len() > 1 { CONNECT_TIMEOUT / 4 } else { CONNECT_TIMEOUT };
        let endpoints = endpoints.iter().map(|endpoint| self.endpoint(endpoint.trim(), patience));
        let channel = Endpoints::new(endpoints.collect::<Result<_, _>>()?);
        Ok(Client { channel, credential, timeout: self.timeout, omits_secrets: false })
    }

    fn endpoint(&self, endpoint: &str, patience: Duration) -> Result<Endpoint, Failure> {
        let usage = |problem: &dyn std::fmt::Display| {
            Failure::Usage(format!("cannot use the endpoint {endpoint}: {problem}"))
        };
        let mut to = Endpoint::from_shared(endpoint.to_owned()).map_err(|error| usage(&error))?;
        to = to.connect_timeout(patience).tcp_nodelay(true);
        if endpoint.starts_with("https://") {
            let file = self.ca_file();
            let given = file.as_deref().map(tls::read_certificates).transpose();
            let given =
                given.map_err(|error| Failure::Usage(format!("cannot read the CA {error}")))?;
            let trusted =
                Trusted::only(given.unwrap_or_default()).map_err(|error| usage(&error))?;
            let trusted = if self.ca.is_some() { trusted } else { trusted.and_system() };
            let secured = to.tls_config_with_verifier(ClientTlsConfig::new(), Arc::new(trusted));
            to = secured.map_err(|error| usage(&error))?;
        }
        Ok(to)
    }
}

fn host_in(connection_string: &str) -> Option<String> {
    connection_string.trim().parse().ok().map(|read: ConnectionString| read.host_name)
}

/// The URL of the API for a host name.
fn endpoint_of(host: &str) -> String {
    match host.rsplit_once(':') {
        Some((_, port)) if port.parse::<u16>().is_ok() => format!("https://{host}"),
        _ => format!("https://{host}:{PORT_DEFAULT}"),
    }
}

/// The host name in the URL of the API.
pub(crate) fn host_of(endpoint: &str) -> &str {
    let authority =
        endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest).trim_end_matches('/');
    without_port(authority)
}

pub(crate) fn without_port(host: &str) -> &str {
    let split = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    split.map_or(host, |(name, _)| name)
}

/// The folder where `drover dev` keeps its hub.
fn usual_profile() -> Option<PathBuf> {
    let data = std::env::var_os("XDG_DATA_HOME").map(PathBuf::from);
    let home = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".local/share"));
    Some(data.or_else(home)?.join("drover-dev"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_is_an_endpoint_at_the_usual_port_unless_it_has_one() {
        assert_eq!(endpoint_of("hub.example"), "https://hub.example:7443");
        assert_eq!(endpoint_of("localhost:7453"), "https://localhost:7453");
    }

    #[test]
    fn the_nodes_that_a_profile_lists_are_tried_only_for_its_own_hub() {
        const KEY: &str = "SharedAccessKeyName=p;SharedAccessKey=MDEyMzQ1Njc4OWFiY2RlZg==";
        let folder = tempfile::tempdir().expect("it can be created");
        let saved = format!("HostName=a:1;{KEY}");
        for (name, text) in
            [("admin.connection", &*saved), ("endpoints", "https://a:1\nhttps://a:2\n")]
        {
            std::fs::write(folder.path().join(name), text).expect("it can be written");
        }
        let own = HubArguments::of_profile(folder.path());
        assert_eq!(own.endpoints_of("a:1"), ["https://a:1", "https://a:2"]);
        let other = HubArguments { connection_string: Some(format!("HostName=b;{KEY}")), ..own };
        assert_eq!(other.endpoints_of("b"), ["https://b:7443"]);
    }

    #[test]
    fn a_connection_string_without_a_port_gets_the_port_and_the_ca_of_the_given_profile() {
        const KEY: &str = "SharedAccessKeyName=p;SharedAccessKey=MDEyMzQ1Njc4OWFiY2RlZg==";
        let folder = tempfile::tempdir().expect("it can be created");
        let saved = format!("HostName=localhost:7453;{KEY}");
        for (name, text) in [("admin.connection", saved.as_str()), ("ca.pem", "")] {
            std::fs::write(folder.path().join(name), text).expect("it can be written");
        }
        for (host, meant, has_ca) in [
            ("localhost", "localhost:7453", true),
            ("localhost:7463", "localhost:7463", false),
            ("hub.example", "hub.example", false),
        ] {
            let connection_string = Some(format!("HostName={host};{KEY}"));
            let options =
                HubArguments { connection_string, ..HubArguments::of_profile(folder.path()) };
            assert_eq!(options.with_port_of_profile(host), meant);
            assert_eq!(options.ca_file().is_some(), has_ca, "{host}");
        }
    }
}

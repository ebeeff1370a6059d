//! Targets that play an HTTP server that the hub calls: a bucket, an ACME server, a linked hub or an allocation webhook.
//!
//! The input has one response for each request, with [`NEXT`] between them. A response is a status, header lines, an empty line and a
//! body. `ORIGIN` stands for the server's own address.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_base::bucket;
use drover_base::tls::trust;
use drover_core::definitions::{AllocationWebhook, Content, Kind, LinkedHub, Spec};
use drover_core::device::Authentication;
use drover_core::json::parse_object;
use drover_edge::provisioning::allocation;
use drover_edge::provisioning::hub::Remote;
use drover_edge::provisioning::outbound::Outbound;
use drover_edge::provisioning::problem::Problem;
use futures::{TryStreamExt as _, future};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use instant_acme::RetryPolicy;
use object_store::ObjectStoreExt as _;
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;
use tower::BoxError;

use super::parsers::pump;
use super::{Lab, NEXT, Target, split, texts};
use crate::acme::order::Server;

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "server-s3",
        seeds: || texts(&[S3]),
        run: |lab, input| serve(lab, "http", input, async |at| objects("s3://b", at).await),
    },
    Target {
        name: "server-blob-storage",
        seeds: || texts(&[BLOB_STORAGE]),
        run: |lab, input| serve(lab, "http", input, async |at| objects("az://b", at).await),
    },
    Target {
        name: "server-acme",
        seeds: || texts(&[ACME]),
        run: |lab, input| serve(lab, "https", input, order),
    },
    Target {
        name: "server-linked-hub",
        seeds: || texts(&[LINKED_HUB]),
        run: |lab, input| serve(lab, "https", input, move_device),
    },
    Target {
        name: "server-allocation",
        seeds: || texts(&[ALLOCATION]),
        run: |lab, input| serve(lab, "http", input, allocate),
    },
];

const S3: &str = "200\n\n<ListBucketResult><Contents><Key>a/b</Key><Size>2</Size><LastModified>2026-01-01T00:00:00Z</LastModified>\
    </Contents></ListBucketResult>\
    ~~200\netag: \"1\"\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\nx-amz-meta-a: b\n\nhi\
    ~~206\netag: \"1\"\ncontent-range: bytes 1-1/2\n\ni\
    ~~200\netag: \"2\"\n\n\
    ~~200\n\n<InitiateMultipartUploadResult><UploadId>7</UploadId></InitiateMultipartUploadResult>\
    ~~200\netag: \"3\"\n\n\
    ~~200\n\n<CompleteMultipartUploadResult><ETag>4</ETag></CompleteMultipartUploadResult>";

const BLOB_STORAGE: &str = "200\n\n<EnumerationResults><Blobs><Blob><Name>a/b</Name><Properties><Content-Length>2</Content-Length>\
    <Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified><Content-Type>a/b</Content-Type></Properties></Blob></Blobs></EnumerationResults>\
    ~~200\netag: \"1\"\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\nx-ms-meta-a: b\n\nhi\
    ~~206\netag: \"1\"\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\ncontent-range: bytes 1-1/2\n\ni\
    ~~201\netag: \"2\"\n\n~~201\n\n~~201\netag: \"3\"\n\n";

const ACME: &str = r#"200

{"newNonce":"ORIGIN/n","newAccount":"ORIGIN/a","newOrder":"ORIGIN/o"}~~200
replay-nonce: 1

~~201
replay-nonce: 2
location: ORIGIN/a/1

{}~~200
replay-nonce: 3

~~201
replay-nonce: 4
location: ORIGIN/o/1

{"status":"pending","authorizations":["ORIGIN/z"],"finalize":"ORIGIN/f"}~~200
replay-nonce: 5

{"status":"pending","identifier":{"type":"dns","value":"hub"},"challenges":[{"type":"tls-alpn-01","url":"ORIGIN/c","token":"t","status":"pending"}]}~~200
replay-nonce: 6

{"type":"tls-alpn-01","url":"ORIGIN/c","token":"t","status":"processing"}~~200
replay-nonce: 7
retry-after: 18446744073709551615

{"status":"ready","authorizations":["ORIGIN/z"],"finalize":"ORIGIN/f"}~~200
replay-nonce: a

{"status":"valid","identifier":{"type":"dns","value":"hub"},"challenges":[]}~~200
replay-nonce: 8
retry-after: 0

{"status":"processing","authorizations":["ORIGIN/z"],"finalize":"ORIGIN/f"}~~200
replay-nonce: 9
retry-after: 0

{"status":"valid","authorizations":["ORIGIN/z"],"finalize":"ORIGIN/f","certificate":"ORIGIN/p"}~~200

chain"#;

const LINKED_HUB: &str = r#"200

{"generationId":"1","etag":"MQ==","status":"enabled","authentication":{"type":"sas","x509Thumbprint":{"primaryThumbprint":"AB"}}}~~200

{"tags":{"a":1},"properties":{"desired":{"$version":2,"b":[1.50]},"reported":{}}}~~200

{"isSuccessful":true,"warnings":[]}~~200

{}~~200

{}~~404

{"Message":"ErrorCode:DeviceNotFound;pump"}"#;

const ALLOCATION: &str = r#"200

{"iotHubHostName":"hub","initialTwin":{"tags":{"a":1}},"payload":{"b":[2]}}"#;

/// The server of one input.
struct Address {
    origin: String,
    /// Its certificate, as PEM.
    ca: String,
}

/// Returns whether the client has succeeded.
fn serve<E>(
    lab: &Lab,
    scheme: &str,
    input: &[u8],
    client: impl AsyncFnOnce(&Address) -> Result<(), E>,
) -> bool {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a name");
    let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
    let tls = ServerConfig::builder().with_no_client_auth();
    let tls = tls.with_single_cert(vec![identity.cert.der().clone()], key).expect("its own key");
    let tls = TlsAcceptor::from(Arc::new(tls));
    lab.runtime.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let origin = format!("{scheme}://{}", listener.local_addr().expect("an address"));
        let responses = Arc::new(Mutex::new(responses(input, &origin).into_iter()));
        let respond = move |request: Request<Incoming>| {
            let next = responses.lock().next().flatten();
            async move {
                request.collect().await.ok();
                // Clients do not retry this status.
                Ok::<_, Infallible>(next.or_else(|| response(b"400")).expect("a status"))
            }
        };
        let serving = async {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                socket.set_nodelay(true).ok();
                let socket = if scheme == "https" {
                    let Ok(socket) = tls.accept(socket).await else { continue };
                    Either::Left(socket)
                } else {
                    Either::Right(socket)
                };
                let service = service_fn(respond.clone());
                connections
                    .spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
            }
            future::pending::<()>().await;
        };
        let address = Address { origin, ca: identity.cert.pem() };
        tokio::select! {
            done = timeout(lab.patience.get(), client(&address)) => matches!(done, Ok(Ok(()))),
            () = serving => false,
        }
    })
}

fn responses(input: &[u8], origin: &str) -> Vec<Option<Response<Full<Bytes>>>> {
    let input = parts(input, b"ORIGIN").collect::<Vec<_>>().join(origin.as_bytes());
    parts(&input, NEXT).map(response).collect()
}

fn parts<'a>(input: &'a [u8], separator: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let first = split(input, separator);
    std::iter::successors(Some(first), |(_, rest)| Some(split((*rest)?, separator)))
        .map(|(part, _)| part)
}

/// `None`: HTTP cannot carry it.
fn response(text: &[u8]) -> Option<Response<Full<Bytes>>> {
    let (head, body) = split(text, b"\n\n");
    let mut lines = parts(head, b"\n");
    let start = Response::builder().status(lines.next()?);
    let head = lines
        .map(|line| split(line, b": "))
        .fold(start, |head, (name, value)| head.header(name, value.unwrap_or_default()));
    head.body(Bytes::copy_from_slice(body.unwrap_or_default()).into()).ok()
}

/// Makes each kind of request that uploads, archives, imports and backups make.
async fn objects(url: &str, server: &Address) -> Result<(), BoxError> {
    let environment = [
        ("AWS_ENDPOINT", &*server.origin),
        ("AWS_SKIP_SIGNATURE", "true"),
        ("AZURE_ENDPOINT", &*server.origin),
        ("AZURE_SKIP_SIGNATURE", "true"),
        ("AZURE_STORAGE_ACCOUNT_NAME", "account"),
    ];
    let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let (store, _) = bucket::open(&url.parse()?, environment.into_iter())?;
    let found = store.list(None).try_next().await?.ok_or("the bucket is empty")?;
    let path = &found.location;
    store.get(path).await?.bytes().await?;
    store.get_range(path, 1..found.size).await?;
    store.put(path, "whole".into()).await?;
    let mut upload = store.put_multipart(path).await?;
    upload.put_part("part".into()).await?;
    upload.complete().await?;
    Ok(())
}

/// The target `certificates` covers the chain that an order returns.
async fn order(server: &Address) -> Result<(), BoxError> {
    let server = Server {
        directory: &server.origin,
        tls: trust::client_config(Some(&server.ca))?,
        polling: RetryPolicy::new().initial_delay(Duration::ZERO),
    };
    let key = rcgen::KeyPair::generate()?.serialize_pem();
    server.order("hub", &key, async |_| Ok(())).await.map(drop)
}

async fn move_device(server: &Address) -> Result<(), Problem> {
    let host = server.origin.trim_start_matches("https://");
    let access = "SharedAccessKeyName=a;SharedAccessKey=MDEyMzQ1Njc4OWFiY2RlZg==";
    let (hub, outbound) = (link(&format!("HostName={host};{access}"), server), Outbound::default());
    let remote = Remote { outbound: &outbound, name: "hub", hub: &hub, device: &pump(), now_s: 1 };
    let identity = remote.identity().await?.ok_or_else(|| Problem::new(0, "there is no device"))?;
    drop((identity.is_disabled(), identity.thumbprint(), identity.digest()));
    let twin = remote.twin().await?;
    remote.create(&Authentication::None, &twin).await?;
    remote.set_credential(identity.clone(), &Authentication::None).await?;
    remote.replace_twin(&twin).await?;
    remote.delete(&identity).await
}

async fn allocate(server: &Address) -> Result<(), Problem> {
    let url = link(&server.origin, server).connection_string.expect("it was given");
    let webhook = AllocationWebhook { url, ca: None };
    allocation::call(&Outbound::default(), &webhook, json!({}).to_string()).await.map(drop)
}

fn link(secret: &str, server: &Address) -> LinkedHub {
    let document = json!({ "connectionString": secret, "ca": server.ca }).to_string();
    let document = parse_object(document.as_bytes()).expect("JSON");
    let content = Content::read(Kind::LinkedHub, document).expect("a linked hub");
    let Spec::LinkedHub(hub) = content.spec() else { unreachable!("it has this kind") };
    hub.clone()
}

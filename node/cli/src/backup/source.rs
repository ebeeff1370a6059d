//! The cluster that a backup reads. The command line calls its API, and a node calls the same code directly.

use std::time::Duration;

use drover_proto::admin::{
    BackupFile, ClusterStatus, CopyFileRequest, CopyGroupRequest, CopyGroupResponse, FileData,
    GetStatusRequest, HoldFilesRequest,
};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt as _};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::Failure;
use crate::client::Client;

/// Attempts for each group and each file.
const ATTEMPTS: usize = 5;
const PAUSE: Duration = Duration::from_secs(1);
/// A backup keeps erased files on the nodes, so it must not wait for ever.
const SILENCE_MAX: Duration = Duration::from_mins(5);

pub type Responses<T> = BoxStream<'static, Result<T, Status>>;
pub type Reply<'a, T> = BoxFuture<'a, Result<T, Status>>;

/// The methods of the admin API that a backup needs.
pub trait Source: Sync {
    fn status(&self) -> Reply<'_, ClusterStatus>;
    fn copy_group(&self, shard: Option<u32>) -> Reply<'_, Responses<CopyGroupResponse>>;
    fn copy_file(&self, file: BackupFile) -> Reply<'_, Responses<FileData>>;
}

impl Source for Client {
    fn status(&self) -> Reply<'_, ClusterStatus> {
        Box::pin(self.call(GetStatusRequest {}))
    }

    fn copy_group(&self, shard: Option<u32>) -> Reply<'_, Responses<CopyGroupResponse>> {
        Box::pin(async move { Ok(self.stream(CopyGroupRequest { shard }).await?.boxed()) })
    }

    fn copy_file(&self, file: BackupFile) -> Reply<'_, Responses<FileData>> {
        let request = CopyFileRequest { name: file.name, bytes: file.bytes };
        Box::pin(async move { Ok(self.stream(request).await?.boxed()) })
    }
}

/// Keeps the cluster from removing files during `work` (H5). If the node fails, the next endpoint takes the hold.
pub(super) async fn holding_files<T>(
    client: &Client,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let mut hold = Some(client.stream(HoldFilesRequest {}).await?);
    let keep = async move {
        loop {
            match hold {
                Some(mut open) => while let Ok(Some(_)) = open.message().await {},
                None => sleep(PAUSE).await,
            }
            hold = client.stream(HoldFilesRequest {}).await.ok();
        }
    };
    tokio::select! {
        done = work => done,
        never = keep => never,
    }
}

pub(super) async fn next<T>(responses: &mut Responses<T>) -> Result<Option<T>, Status> {
    let silent = |_| Status::aborted("the hub has stopped sending");
    timeout(SILENCE_MAX, responses.next()).await.map_err(silent)?.transpose()
}

/// Repeats a copy after the errors that the loss of a leader or a node can cause. Each call waits for a leader by itself.
pub(super) async fn with_retries<T, F: Future<Output = Result<T, Failure>>>(
    copy: impl Fn() -> F,
) -> Result<T, Failure> {
    let transient =
        [Code::Unavailable, Code::Aborted, Code::Unknown, Code::Cancelled, Code::Internal];
    for _ in 1..ATTEMPTS {
        match copy().await {
            Err(Failure::Call(status)) if transient.contains(&status.code()) => {}
            copied => return copied,
        }
        sleep(PAUSE).await;
    }
    copy().await
}

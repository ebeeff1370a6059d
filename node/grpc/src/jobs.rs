//! The gRPC service `drover.admin.v1.Jobs`.

use drover_cluster::features::jobs::JobReport;
use drover_core::definitions::{ABSENT, Kind};
use drover_core::job::Counts;
use drover_proto::admin::jobs_server::Jobs;
use drover_proto::admin::{
    CancelJobRequest, GetJobRequest, Job, ListJobsRequest, ListJobsResponse, ScheduleJobRequest,
};
use tonic::{Request, Response};

use super::auth::caller;
use super::convert::{documents, page_size};
use super::definitions::definition;
use super::service::{Reply, Service};
use super::status;

#[tonic::async_trait]
impl Jobs for Service {
    async fn schedule_job(&self, request: Request<ScheduleJobRequest>) -> Reply<Job> {
        let caller = caller(&request).clone();
        let ScheduleJobRequest { name, document } = request.into_inner();
        let _memory = self.lease_json(&[&document]).await?;
        let document = documents::object("document", &document).map_err(status::of)?;
        let put = self.writer.put(&caller, Kind::Job, &name, ABSENT, document.unwrap_or_default());
        let report = self.cluster.uncounted_job(put.await?);
        Ok(Response::new(job(&report.map_err(status::of)?)))
    }

    async fn get_job(&self, request: Request<GetJobRequest>) -> Reply<Job> {
        let report = self.cluster.job(&request.get_ref().name).await;
        Ok(Response::new(job(&report.map_err(status::of)?)))
    }

    async fn list_jobs(&self, request: Request<ListJobsRequest>) -> Reply<ListJobsResponse> {
        let ListJobsRequest { page_size: limit, page_token } = request.into_inner();
        let limit = page_size(limit).map_err(status::of)?;
        let page = self.cluster.jobs(&page_token, limit, |_, _| true).await;
        let (reports, next) = page.map_err(status::of)?;
        let jobs = reports.iter().map(job).collect();
        Ok(Response::new(ListJobsResponse { jobs, next_page_token: next.unwrap_or_default() }))
    }

    async fn cancel_job(&self, request: Request<CancelJobRequest>) -> Reply<Job> {
        let report = self.cluster.cancel_job(&request.get_ref().name).await;
        Ok(Response::new(job(&report.map_err(status::of)?)))
    }
}

fn job(report: &JobReport) -> Job {
    let Counts { devices, running, succeeded, failed } = report.counts;
    let status = if report.is_paused { "paused" } else { report.status.name() };
    let (status, pending) = (status.to_owned(), report.counts.pending());
    let definition = Some(definition(&report.definition));
    Job { definition, status, devices, pending, running, succeeded, failed }
}

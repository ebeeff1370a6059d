//! The gRPC service `drover.admin.v1.Authorities`: certificate authorities of devices.

use drover_base::credentials::certificate;
use drover_cluster::Error;
use drover_core::change::Condition;
use drover_core::definitions::{ABSENT, Authority, Definition, Kind, Possession};
use drover_core::device::Status as AuthorityStatus;
use drover_core::meta::MetaRefusal;
use drover_edge::definitions::verification_code;
use drover_proto::admin::authorities_server::Authorities;
use drover_proto::admin::{
    self, CreateAuthorityRequest, DeleteAuthorityRequest, DeleteAuthorityResponse,
    GenerateVerificationCodeRequest, GetAuthorityRequest, ListAuthoritiesRequest,
    ListAuthoritiesResponse, SetAuthorityStatusRequest, VerifyAuthorityRequest,
};
use tonic::{Request, Response};

use super::auth::caller;
use super::convert::authorities;
use super::service::{Reply, Service};
use super::status::{self, Invalid};

#[tonic::async_trait]
impl Authorities for Service {
    async fn create_authority(
        &self,
        request: Request<CreateAuthorityRequest>,
    ) -> Reply<admin::Authority> {
        let CreateAuthorityRequest { name, certificate_pem } = request.get_ref();
        let document = authorities::document(certificate_pem);
        let put = self.writer.put(caller(&request), Kind::Authority, name, ABSENT, document);
        Ok(answer(&*put.await?))
    }

    async fn get_authority(
        &self,
        request: Request<GetAuthorityRequest>,
    ) -> Reply<admin::Authority> {
        let found = self.cluster.definition(Kind::Authority, &request.get_ref().name);
        Ok(answer(&*found.map_err(status::of)?))
    }

    async fn list_authorities(
        &self,
        _: Request<ListAuthoritiesRequest>,
    ) -> Reply<ListAuthoritiesResponse> {
        let trust = self.cluster.trust();
        let authorities =
            trust.authorities.iter().map(|(name, authority)| authorities::answer(name, authority));
        Ok(Response::new(ListAuthoritiesResponse { authorities: authorities.collect() }))
    }

    async fn generate_verification_code(
        &self,
        request: Request<GenerateVerificationCodeRequest>,
    ) -> Reply<admin::Authority> {
        let name = request.into_inner().name;
        self.change_proof(&name, |authority| {
            unproven_code(&name, &authority)?;
            let possession = Possession::Unproven { code: verification_code() };
            Ok(Authority { possession, ..authority })
        })
        .await
    }

    async fn verify_authority(
        &self,
        request: Request<VerifyAuthorityRequest>,
    ) -> Reply<admin::Authority> {
        let VerifyAuthorityRequest { name, certificate_pem } = request.into_inner();
        let proof = authorities::certificate(&certificate_pem).map_err(status::of)?;
        let now_s = self.cluster.now_s();
        self.change_proof(&name, |authority| {
            let code = unproven_code(&name, &authority)?;
            certificate::check_possession(&authority.certificate, code, &proof, now_s)
                .map_err(|unfit| invalid(authorities::unfit(&unfit)))?;
            Ok(Authority { possession: Possession::Proven, ..authority })
        })
        .await
    }

    async fn set_authority_status(
        &self,
        request: Request<SetAuthorityStatusRequest>,
    ) -> Reply<admin::Authority> {
        let caller = caller(&request).clone();
        let SetAuthorityStatusRequest { name, enabled } = request.into_inner();
        let status = if enabled { AuthorityStatus::Enabled } else { AuthorityStatus::Disabled };
        let put = self.writer.amend(&caller, Kind::Authority, &name, |known| {
            Ok(Authority { status, ..existing(&name, known)? }.document())
        });
        Ok(answer(&*put.await?))
    }

    async fn delete_authority(
        &self,
        request: Request<DeleteAuthorityRequest>,
    ) -> Reply<DeleteAuthorityResponse> {
        let name = &request.get_ref().name;
        self.writer.delete(caller(&request), Kind::Authority, name, Condition::Any).await?;
        Ok(Response::new(DeleteAuthorityResponse {}))
    }
}

impl Service {
    /// Changes the state of a proof, which only the hub writes.
    async fn change_proof(
        &self,
        name: &str,
        change: impl Fn(Authority) -> Result<Authority, Error>,
    ) -> Reply<admin::Authority> {
        let changed = self.cluster.redefine(Kind::Authority, name, |current| {
            Ok(change(existing(name, current)?)?.document())
        });
        Ok(answer(&*changed.await.map_err(status::of)?))
    }
}

fn existing(name: &str, known: Option<&Definition>) -> Result<Authority, Error> {
    let (kind, name) = (Kind::Authority.name().to_owned(), name.to_owned());
    let not_found = MetaRefusal::DefinitionNotFound { kind, name };
    Ok(known.and_then(Definition::authority).cloned().ok_or(not_found)?)
}

fn answer(definition: &Definition) -> Response<admin::Authority> {
    let authority = definition.authority().expect("definitions of this kind are authorities");
    Response::new(authorities::answer(&definition.name, authority))
}

fn unproven_code<'a>(name: &str, authority: &'a Authority) -> Result<&'a str, Error> {
    match &authority.possession {
        Possession::Unproven { code } => Ok(code),
        Possession::Proven => {
            Err(MetaRefusal::AuthorityIsVerified { name: name.to_owned() }.into())
        }
    }
}

fn invalid(Invalid { field, problem }: Invalid) -> Error {
    Error::Invalid { field, problem }
}

//! The gRPC service `drover.admin.v1.Mqtt`: the users of the broker, their sessions, retained messages and permissions.

use drover_core::broker::topic::check_filter;
use drover_core::definitions::Kind;
use drover_core::document::Value;
use drover_core::ids::ShardId;
use drover_edge::auth::broker::{Explanation, explain};
use drover_edge::service::pages::{page_start, page_token};
use drover_edge::service::secrets;
use drover_proto::admin::mqtt_server::Mqtt;
use drover_proto::admin::{
    DeleteMqttUserRequest, DeleteMqttUserResponse, ExplainTopicRequest, ExplainTopicResponse,
    ListDenialsRequest, ListDenialsResponse, ListMqttSessionsRequest, ListMqttSessionsResponse,
    ListMqttUsersRequest, ListMqttUsersResponse, ListRetainedRequest, ListRetainedResponse,
    MqttUser, PutMqttUserRequest, TopicDecision,
};
use tonic::{Request, Response};

use super::auth::caller;
use super::convert::{condition, mqtt, page_size};
use super::service::{Reply, Service, shard_count};
use super::status::{self, Invalid};

/// Reads of shards for one page of retained messages.
const READS_MAX: usize = 16;
/// A page of retained messages ends when its payloads have this size.
const PAGE_BYTES: usize = 1024 * 1024;

#[tonic::async_trait]
impl Mqtt for Service {
    async fn put_mqtt_user(&self, request: Request<PutMqttUserRequest>) -> Reply<MqttUser> {
        let caller = caller(&request).clone();
        let PutMqttUserRequest { user, if_match } = request.into_inner();
        let if_match = condition("if_match", &if_match).map_err(status::of)?;
        let mut user = user.ok_or_else(|| status::of(Invalid::new("user", "it is missing")))?;
        let mut password = user.password.take().unwrap_or_default();
        let generated = secrets::generate(&mut password);
        let mut document = mqtt::document(&user);
        document.insert("password".to_owned(), Value::Text(password.secret));
        document
            .insert("keepFormer".to_owned(), password.keep_former.map_or(Value::Null, Value::Bool));
        let put = self.writer.put(&caller, Kind::MqttUser, &user.name, if_match, document);
        let mut shown = mqtt::user(&*put.await?);
        if let Some(password) = &mut shown.password {
            password.secret = generated.unwrap_or_default();
        }
        Ok(Response::new(shown))
    }

    async fn list_mqtt_users(
        &self,
        _: Request<ListMqttUsersRequest>,
    ) -> Reply<ListMqttUsersResponse> {
        let users = self.cluster.trust().mqtt_users.values().map(|it| mqtt::user(it)).collect();
        Ok(Response::new(ListMqttUsersResponse { users }))
    }

    async fn delete_mqtt_user(
        &self,
        request: Request<DeleteMqttUserRequest>,
    ) -> Reply<DeleteMqttUserResponse> {
        let caller = caller(&request).clone();
        let DeleteMqttUserRequest { name, if_match } = request.into_inner();
        let if_match = condition("if_match", &if_match).map_err(status::of)?;
        self.writer.delete(&caller, Kind::MqttUser, &name, if_match).await?;
        Ok(Response::new(DeleteMqttUserResponse {}))
    }

    async fn list_mqtt_sessions(
        &self,
        request: Request<ListMqttSessionsRequest>,
    ) -> Reply<ListMqttSessionsResponse> {
        let request = request.get_ref();
        let limit = page_size(request.page_size).map_err(status::of)?;
        let from =
            page_start(&request.page_token, shard_count(&self.cluster)?).map_err(status::of)?;
        let user = Some(request.user.as_str()).filter(|user| !user.is_empty());
        let (sessions, next) = self.cluster.clients(user, from, limit).await.map_err(status::of)?;
        let lags = self.cluster.session_lags(&sessions).await.map_err(status::of)?;
        Ok(Response::new(ListMqttSessionsResponse {
            sessions: sessions.into_iter().zip(lags).map(mqtt::session).collect(),
            next_page_token: next.map(page_token).unwrap_or_default(),
        }))
    }

    async fn list_retained(
        &self,
        request: Request<ListRetainedRequest>,
    ) -> Reply<ListRetainedResponse> {
        let request = request.get_ref();
        let limit = page_size(request.page_size).map_err(status::of)? as usize;
        let filter = if request.filter.is_empty() { "#" } else { request.filter.as_str() };
        check_filter(filter).map_err(|wrong| status::of(Invalid::new("filter", wrong)))?;
        let shards = shard_count(&self.cluster)?;
        let mut next = Some(mqtt::place(&request.page_token, shards).map_err(status::of)?);
        let (mut messages, mut bytes) = (Vec::new(), 0);
        for _ in 0..READS_MAX {
            let has_room = messages.len() < limit && bytes < PAGE_BYTES;
            let Some((shard, after)) = next.take_if(|_| has_room) else { break };
            let page = self.cluster.retained(shard, filter, after.as_deref()).await;
            let page = page.map_err(status::of)?;
            let room = limit - messages.len();
            let cut = page.messages.get(room).map(|_| page.messages[room - 1].topic.clone());
            next = match cut.or(page.next) {
                Some(topic) => Some((shard, Some(topic))),
                None => ShardId::new(shard.number() + 1, shards).map(|shard| (shard, None)),
            };
            for found in page.messages.into_iter().take(room) {
                let shown = mqtt::retained(found, request.payload_bytes_max).map_err(status::of)?;
                bytes += shown.payload.len();
                messages.push(shown);
            }
        }
        let next_page_token = next.map(mqtt::token).unwrap_or_default();
        Ok(Response::new(ListRetainedResponse { messages, next_page_token }))
    }

    async fn explain_topic(
        &self,
        request: Request<ExplainTopicRequest>,
    ) -> Reply<ExplainTopicResponse> {
        let ExplainTopicRequest { user, topic, client_id } = request.into_inner();
        check_filter(&topic).map_err(|wrong| status::of(Invalid::new("topic", wrong)))?;
        let catalog = self.writer.catalogs.current(&self.cluster);
        let Explanation { identity, publish, subscribe } =
            explain(&self.cluster, &catalog, (&user, &client_id), &topic)
                .await
                .map_err(status::of)?;
        let [publish, subscribe] =
            [publish, subscribe].map(|(allowed, reason)| Some(TopicDecision { allowed, reason }));
        Ok(Response::new(ExplainTopicResponse { identity, publish, subscribe }))
    }

    async fn list_denials(&self, _: Request<ListDenialsRequest>) -> Reply<ListDenialsResponse> {
        let found = self.cluster.latest_problems().await.map_err(status::of)?;
        Ok(Response::new(ListDenialsResponse {
            denials: found.problems.into_iter().map(mqtt::denial).collect(),
            silent_nodes: found.silent.iter().map(ToString::to_string).collect(),
        }))
    }
}

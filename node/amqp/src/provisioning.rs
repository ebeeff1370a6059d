//! Devices that register by themselves (Azure: Device Provisioning Service, AMQP).
//!
//! The device logs in by SASL PLAIN or with its certificate, and sends requests to `SCOPE/registrations/ID`.
//! [`auth`](drover_edge::auth::provisioning) checks and answers each of them.

use drover_base::credentials::enrollment::Applicant;
use drover_cluster::admission::Holder;
use drover_edge::auth::provisioning::{Answer, Question, STAY_S};
use parking_lot::Mutex;

use crate::client::Client;
use crate::codec::message::{self, Message, Properties, section};
use crate::error::{Condition, Error};

/// The state of a connection whose device registers.
#[derive(Default)]
pub(crate) struct Registration {
    /// From SASL PLAIN. Empty if the device has a certificate.
    token: Mutex<Box<str>>,
    /// The id and the result of the latest registration, for the poll.
    result: Mutex<Option<Box<(Applicant, String, Answer)>>>,
}

impl Registration {
    /// The token is checked with each request. SASL cannot give a reason, and Azure's SDK for Node reports its failure as a lost
    /// connection.
    pub(crate) fn keep_token(&self, token: &str) {
        *self.token.lock() = token.into();
    }

    pub(crate) async fn answer(
        &self,
        client: &Client,
        applicant: &Applicant,
        request: Vec<u8>,
    ) -> Result<Vec<u8>, Error> {
        let request = Message::read(&request)?;
        let field = |name| request.application.get(name).text().unwrap_or_default();
        let answer = match field("iotdps-operation-type") {
            "iotdps-register" => self.register(client, applicant, &request.body()?).await?,
            "iotdps-get-operationstatus" => {
                self.poll(client, applicant, field("iotdps-operation-id")).await?
            }
            "iotdps-get-registration" => self.ask(client, applicant, Question::State).await?,
            _ => {
                let problem =
                    "set iotdps-operation-type to iotdps-register or iotdps-get-operationstatus";
                return Err(Condition::Argument.because(problem));
            }
        };
        Ok(message::encode(|response| {
            let id = Some(request.correlation_id).filter(|id| !id.is_null());
            Properties::correlated(id.unwrap_or(request.message_id)).write(response);
            if let Some(seconds) = answer.retry_after_s {
                let seconds = seconds.to_string();
                response
                    .described(section::APPLICATION)
                    .map(|it| _ = it.string("retry-after").string(&seconds));
            }
            response.described(section::DATA).binary(&answer.body);
        }))
    }

    async fn register(
        &self,
        client: &Client,
        applicant: &Applicant,
        body: &[u8],
    ) -> Result<Answer, Error> {
        let mut answer = self.ask(client, applicant, Question::Register(body.into())).await?;
        let Some(operation) = answer.operation.take() else { return Ok(answer) };
        let accepted = operation.accepted();
        *self.result.lock() = Some(Box::new((applicant.clone(), operation.id, answer)));
        Ok(accepted)
    }

    async fn poll(
        &self,
        client: &Client,
        applicant: &Applicant,
        operation: &str,
    ) -> Result<Answer, Error> {
        let known = self.result.lock().clone().filter(|it| it.0 == *applicant && it.1 == operation);
        match known {
            Some(known) => Ok(known.2),
            None => self.ask(client, applicant, Question::Operation(operation.to_owned())).await,
        }
    }

    async fn ask(
        &self,
        client: &Client,
        applicant: &Applicant,
        question: Question,
    ) -> Result<Answer, Error> {
        let (authenticator, token) = (&client.hub.authenticator, self.token.lock().clone());
        let answer =
            authenticator.provision(&client.peer, applicant, token.as_bytes(), question).await;
        let condition = match answer.status {
            ..=399 => {
                client.count_for(&Holder::device(applicant.id.device()))?;
                client.admit(|known, now_s| {
                    known.add_applicant(now_s + STAY_S);
                    Ok(())
                })?;
                return Ok(answer);
            }
            401 | 403 => Condition::Unauthorized,
            404 => Condition::NotFound,
            429 => Condition::Throttled,
            500.. => Condition::ServerBusy,
            _ => Condition::Argument,
        };
        // The SDKs parse the description as Azure's error document.
        Err(condition.because(String::from_utf8_lossy(&answer.body)))
    }
}

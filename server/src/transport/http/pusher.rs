//! Serves Pusher's HTTP API. A valid signature authorizes everything within its app, and nothing outside it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::extract::Request;
use axum::response::IntoResponse as _;
use hyper::StatusCode;
use hyper::header::{ALLOW, CONTENT_TYPE, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use percent_encoding::percent_decode_str;
use rollcall_replica::Users;
use rollcall_shared::id::Subject;
use rollcall_shared::wire::Error;
use send_wrapper::SendWrapper;
use serde_json::{Value, json};

use super::error::{ApiError, wrong_method};
use super::exchange::Exchange;
use super::{body, files, guards, operators};
use crate::net::reply::{Reply, in_parts, text};
use crate::protocol::pusher::apps::App;
use crate::protocol::pusher::names::{PREFIX, UserId};
use crate::protocol::pusher::rest::{self, ChannelList, ChannelQuery, Route, Signed, Trigger};
use crate::runtime::clock;
use crate::service::ops::caller::Caller;
use crate::service::url_choice::UrlChoice;

pub(super) async fn serve(exchange: Exchange, request: Request) -> Reply {
    let started = Instant::now();
    let path = percent_decode_str(request.uri().path()).decode_utf8_lossy().into_owned();
    let has_apps = !exchange.service().context.access().pusher.is_empty();
    let Some((app_id, route)) = Route::parse(&path).filter(|_| has_apps) else {
        return files::serve(exchange, request).await;
    };
    let (head, body) = request.into_parts();
    if head.method != route.method() {
        return ([(ALLOW, route.method())], wrong_method(head.method).await).into_response();
    }
    let result = match AppRequest::authenticate(&exchange, &head, app_id) {
        Ok(request) => request.execute(route, body).await,
        Err(error) => Err(error.into()),
    };
    let error = result.as_ref().err().map(|it| it.error.code);
    exchange.service().context.metrics.answered(Some(route.kind()), error, started.elapsed());
    let mut reply = result.into_response();
    // Pusher requests are signed, so a 401 response must not ask for a bearer token.
    reply.headers_mut().remove(WWW_AUTHENTICATE);
    reply
}

/// A request to the Pusher HTTP API with a valid signature.
struct AppRequest<'a> {
    exchange: &'a Exchange,
    head: &'a Parts,
    from: SocketAddr,
    app: Arc<App>,
    query: Signed,
}

impl<'a> AppRequest<'a> {
    /// Verifies a request's signature. Only a refused request counts against the rate limit of its address.
    fn authenticate(
        exchange: &'a Exchange,
        head: &'a Parts,
        app_id: Option<&str>,
    ) -> Result<Self, Error> {
        let (remote, service) = (&exchange.remote, exchange.service());
        let ip = operators::address(&head.headers, remote, service);
        let verified = Signed::parse(head.uri.query().unwrap_or_default()).and_then(|query| {
            let app = query.app(&service.context.access().pusher, app_id)?;
            query.verify(
                &app,
                head.method.as_str(),
                head.uri.path(),
                clock::unix_millis() / 1000,
            )?;
            Ok(Self { exchange, head, from: SocketAddr::new(ip, remote.peer.port()), app, query })
        });
        if let Err(error) = &verified {
            service.quotas.charge_request(ip).map_err(|wait| guards::limited(service, wait))?;
            let line =
                format!("refused a Pusher API request: address={ip} error={}", error.message);
            service.context.throttled_log.warn("pusher_signature", &line);
        }
        verified
    }

    async fn execute(&self, route: Route<'_>, body: Body) -> Result<Reply, ApiError> {
        let (service, app, info) = (self.exchange.service(), &self.app, self.query.get("info"));
        let share = service.quotas.share(self.from.ip());
        let body = body::read_up_to(rest::BODY_BYTES, service, share, body).await?;
        self.query.verify_body(&body)?;
        service.reserve().await?;
        Signed::verify_current(&service.context.access().pusher, app)?;
        let answer = match route {
            Route::Events => self.trigger(rest::trigger(app, &body)?).await?,
            Route::BatchEvents => self.trigger(rest::batch(app, &body)?).await?,
            Route::Terminate(user) => self.terminate(user).await?,
            Route::Channel(name) => self.query(ChannelQuery::attributes(app, name, info)?).await?,
            Route::Users(name) => self.query(ChannelQuery::users(name)?).await?,
            Route::Channels => {
                let list =
                    ChannelList::new(Arc::clone(app), self.query.get("filter_by_prefix"), info)?;
                return Ok(in_parts(JSON, list.answer(self.read().await?)));
            }
        };
        Ok(([(CONTENT_TYPE, JSON)], text(StatusCode::OK, answer.to_string())).into_response())
    }

    async fn trigger(&self, mut trigger: Trigger) -> Result<Value, Error> {
        let (caller, events) = (self.caller(), std::mem::take(&mut trigger.messages));
        let published = SendWrapper::new(caller.trigger(&self.exchange.host.shard, events));
        Ok(trigger.response(&self.app, &published.await?))
    }

    async fn terminate(&self, user: &str) -> Result<Value, Error> {
        let name = UserId::new(user).map_err(rest::invalid)?.sign_in_name(&self.app.id);
        let caller = self.caller();
        let ended = SendWrapper::new(caller.terminate(&self.exchange.host.shard, name));
        ended.await.map(|()| json!({}))
    }

    async fn query(&self, query: ChannelQuery) -> Result<Value, Error> {
        Ok(query.answer(&self.app, &self.read().await?, clock::unix_millis()))
    }

    fn read(&self) -> impl Future<Output = Result<Users, Error>> + Send {
        SendWrapper::new(self.exchange.host.shard.current_users())
    }

    fn caller(&self) -> Caller {
        let Self { exchange, head, from, app, .. } = self;
        let url_choice =
            UrlChoice::new(exchange.remote.local, &exchange.service().context, &head.headers);
        let app = Subject::new(&[PREFIX, &app.id].concat()).ok();
        Caller { address: *from, url_choice, grant: None, app }
    }
}

const JSON: &str = "application/json";

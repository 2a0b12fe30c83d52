//! Finds the route of a request, logs its client in, and calls its handler.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use sinew_observe::Readings;

use super::asked::Asked;
use super::client::{HttpClient, Login};
use super::console::Console;
use super::error::HttpError;
use super::executed::Executed;
use super::parameters::Parameters;
use super::realm_tickets::RealmTickets;
use super::routes::{self, Action, Route};
use super::{admin, call, exchange, login, message, services, store, subscribe, topics};
use crate::context::Context;

const USAGE: &str =
    "use POST /pub/TOPIC, GET /sub/PATTERN, POST /req/NAME or GET /last/TOPIC; GET /openapi.json lists all";

pub(super) struct Api {
    tickets: RealmTickets,
}

impl Api {
    pub(super) fn new(context: &Context) -> Self {
        Self { tickets: RealmTickets::start(context) }
    }

    pub(super) fn export(&self, readings: &Readings) {
        let evicted = self.tickets.own.evicted.clone();
        readings
            .counter("tickets_evicted", "Tickets that ended early because there were too many", move || evicted.get());
    }

    pub(super) async fn respond(&self, client: &HttpClient, request: Request) -> Result<Response, HttpError> {
        let path = request.uri().path();
        let Some(route) = routes::matching(path).find(|route| route.accepts(request.method())) else {
            return Ok(no_route(path));
        };

        let response = self.follow(route, client, request).await;
        // Once a request has been sent, its handler adds the header itself.
        if route.action == Action::Request { Ok(Executed::No.mark(response)) } else { response }
    }

    async fn follow(&self, route: &Route, client: &HttpClient, request: Request) -> Result<Response, HttpError> {
        let [name, second] = route.names(request.uri().path())?;
        let parameters = Parameters::parse(request.uri(), route.parameters, route.action.sends_events())?;
        let login = match parameters.text("ticket") {
            // A page that asks whether it needs a login is no denied client.
            None if route.action == Action::WhoAmI && client.lacks_login(request.headers()) => {
                return Err(client.without_login("this node needs a login", request.headers()));
            }
            None => client.log_in(client.credentials(request.headers())?, request.headers()).await?,
            Some(ticket) => {
                match self.log_in_with(ticket, client, request.method(), request.uri(), request.headers()).await {
                    Ok(login) => login,
                    Err(error) => return Ok(without_prompt(error.into_response())),
                }
            }
        };
        let permit = login.session.permit().clone();
        let request = match message::metered(request, &permit).await {
            Ok(request) => request,
            Err(error) => {
                client.keep(login);
                return Err(error);
            }
        };
        self.handle(route.action, client, login, Asked { name, second, parameters, request }).await
    }

    async fn log_in_with(
        &self,
        ticket: &str,
        client: &HttpClient,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Result<Box<Login>, HttpError> {
        let url = uri.path_and_query().map_or("", |url| url.as_str());
        let login = match *method {
            // Boxed, so that other requests keep no room for asking a node.
            Method::GET | Method::HEAD => self.tickets.login(ticket, url).boxed().await,
            _ => None,
        };

        let text = "the ticket has expired, is for another URL, or its node is gone: get a new one with POST /ticket";
        client.log_in(login.ok_or_else(|| HttpError(StatusCode::UNAUTHORIZED, text.to_owned()))?, headers).await
    }

    /// A response that goes on takes the session with it.
    async fn handle(
        &self,
        action: Action,
        client: &HttpClient,
        mut login: Box<Login>,
        mut asked: Asked,
    ) -> Result<Response, HttpError> {
        asked.read_parameters(action, &client.context).await?;

        let Console { survey, viewers, history, .. } = &*client.console;
        let context = &client.context;
        let remote = client.remote_of(asked.request.headers());
        let (permit, session) = (&login.session.permit().clone(), &mut login.session);
        let is_admin = matches!(
            action,
            Action::ListClients | Action::Disconnect | Action::ListDenials | Action::Live | Action::History
        );
        let response = match action {
            _ if is_admin && !admin::is_admin(permit, remote) => Err(admin::refusal(permit)),
            Action::Subscribe if asked.parameters.text("from").is_some() => {
                return store::replay(login.session, asked).boxed().await;
            }
            Action::Subscribe => return subscribe::subscribe(login.session, asked).boxed().await,
            Action::Watch => return store::watch(login.session, asked).boxed().await,
            Action::Live => return admin::live(login.session, remote, viewers, &asked),
            Action::Publish => exchange::publish(session, asked).await,
            Action::Request if call::is_streamed(&asked.parameters) => {
                return call::stream(login.session, asked).boxed().await;
            }
            Action::Request if call::has_options(&asked.parameters) || call::is_denied(permit, &asked.name) => {
                call::call(session, asked).boxed().await
            }
            Action::Request => exchange::request(session, asked).await,
            Action::Last => exchange::last(session, &asked.name).boxed().await,
            // Boxed, so that a publish does not pay for the size of these futures.
            Action::Store(action) => store::respond(action, session, asked).boxed().await,
            Action::ListTopics => topics::list(survey, &context.pubsub, permit, asked).boxed().await,
            Action::Peek => topics::peek(survey, &context.pubsub, permit, asked).boxed().await,
            Action::ListServices => services::list(context, survey, permit, asked).boxed().await,
            Action::GetService => services::show(context, survey, permit, session.caller(), asked).boxed().await,
            Action::ListClients => admin::clients(survey, asked).boxed().await,
            Action::Disconnect => admin::disconnect(survey, asked).boxed().await,
            Action::ListDenials => admin::denials(survey, asked).boxed().await,
            Action::History => admin::history(history.clone()).await,
            Action::WhoAmI => Ok(login::who_am_i(session, remote)),
            Action::CreateTicket => login::ticket(&mut login, &self.tickets, asked).await,
        };
        client.keep(login);
        response
    }
}

fn no_route(path: &str) -> Response {
    let methods: Vec<_> = routes::matching(path).map(|route| route.method).collect();
    if methods.is_empty() {
        return HttpError(StatusCode::NOT_FOUND, format!("unknown path: {USAGE}")).into_response();
    }
    let error = HttpError(StatusCode::METHOD_NOT_ALLOWED, format!("this path needs {}", methods.join(" or ")));
    ([(header::ALLOW, methods.join(", "))], error).into_response()
}

/// With the challenge `Basic`, a browser would ask its user for a password.
fn without_prompt(mut response: Response) -> Response {
    if let Some(challenge) = response.headers_mut().get_mut(header::WWW_AUTHENTICATE) {
        *challenge = HeaderValue::from_static("Bearer realm=\"sinew\"");
    }
    response
}

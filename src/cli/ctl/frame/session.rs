//! A command's session with the cluster: the list of members, requests, and the output of `--debug`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use hyper::Method;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use oxetcd_base::cluster::Address;
use oxetcd_base::secrecy::has_private_key;
use oxetcd_client::v3::is_etcd_3;
use oxetcd_client::{
    Answer, Body, Cause, Client, Credentials, Error, Event, Refusal, Request, SecretMarks, Step,
};
use oxetcd_fleet::change_header::ChangeHeader;
use oxetcd_fleet::masking::Secrets;
use oxetcd_system::host::stderr;
use oxetcd_system::net::explain::TlsError;
use oxetcd_system::net::tls::Connector;

use super::flag_name::TOTAL_TIMEOUT;
use super::terminal::unreachable;
use crate::{Exit, GlobalOptions, Output};

/// A session with the cluster.
#[derive(Clone)]
pub(crate) struct Session {
    /// The client.
    pub(crate) client: Arc<Client>,
    /// The output format.
    pub(crate) output: Output,
    pub(super) global: GlobalOptions,
}

/// Open a session and do `work` in it.
///
/// # Errors
///
/// No runtime; no member returns the list of members; the error of `work`.
pub(crate) fn run<W>(global: &GlobalOptions, work: W) -> Result<(), Exit>
where
    W: AsyncFnOnce(&Session) -> Result<(), Exit>,
{
    block_on(global.total_timeout, async {
        let session = Session::open(global).await?;
        work(&session)
            .await
            .map_err(|exit| session.explain_refusal(exit))
    })
}

/// Does the same as [`run`], and also accepts etcd 3 without the v2 API, of which only the given endpoints are used.
///
/// # Errors
///
/// As for [`run`].
pub(crate) fn run_v3<W>(global: &GlobalOptions, work: W) -> Result<(), Exit>
where
    W: AsyncFnOnce(&Session) -> Result<(), Exit>,
{
    block_on(global.total_timeout, async {
        let session = Session::new(global);
        session.sync_v3().await?;
        work(&session)
            .await
            .map_err(|exit| session.explain_refusal(exit))
    })
}

/// Does `work` in a runtime of its own, for at most `limit`.
pub(crate) fn block_on<E: From<Exit>>(
    limit: Option<Duration>,
    work: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    block_on_boxed(limit, Box::pin(work))
}

/// Takes a trait object, so that the runtime's loop is not compiled for each command.
fn block_on_boxed<E: From<Exit>>(
    limit: Option<Duration>,
    work: LocalBoxFuture<'_, Result<(), E>>,
) -> Result<(), E> {
    let runtime = runtime()?;
    let outcome = runtime.block_on(async {
        let Some(limit) = limit else {
            return work.await;
        };
        tokio::time::timeout(limit, work).await.unwrap_or_else(|_| {
            Err(Exit::refused(format!(
                "{TOTAL_TIMEOUT} has passed; a change may still be applied"
            ))
            .into())
        })
    });
    // Do not wait for a pending name lookup.
    runtime.shutdown_timeout(Duration::ZERO);
    outcome
}

/// The runtime of a command, on one thread.
///
/// # Errors
///
/// The system has no resources for it.
pub(crate) fn runtime() -> Result<Runtime, Exit> {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Exit::cannot("start", "the runtime"))
}

impl Session {
    /// Open a session: fetch the list of members, unless `--no-sync` is given.
    ///
    /// # Errors
    ///
    /// No member returns the list of members.
    pub(crate) async fn open(global: &GlobalOptions) -> Result<Self, Exit> {
        let session = Self::new(global);
        session.sync().await?;
        Ok(session)
    }

    /// Creates a session without sending a request.
    pub(crate) fn new(global: &GlobalOptions) -> Self {
        let client = client(global, global.members.clone()).with_patience(global.is_patient);
        follow_credential_files(global, &client);
        Self {
            client: Arc::new(client),
            output: global.output,
            global: global.clone(),
        }
    }

    /// Fetches the list of members, unless only the given endpoints are to be used.
    pub(crate) async fn sync(&self) -> Result<(), Exit> {
        self.sync_unless(async |_| false).await
    }

    /// Fetches the list of members from a server that has one.
    pub(crate) async fn sync_v3(&self) -> Result<(), Exit> {
        self.sync_unless(async |error| self.lacks_v2(error).await)
            .await
    }

    /// Returns whether a sync failed because the server is etcd 3 without the v2 API.
    async fn lacks_v2(&self, error: &Error) -> bool {
        let Error::NoMember(tried) = error else {
            return false;
        };
        let has_no_list = tried
            .iter()
            .any(|(_, cause)| *cause == Cause::NoMembers(404));
        // A port that serves only gRPC closes the connection.
        let was_closed = tried
            .iter()
            .any(|(_, cause)| matches!(cause, Cause::Connection(_)));
        if !has_no_list && !was_closed {
            return false;
        }

        let version = self.client.fetch_version().await;
        version.is_ok_and(|version| is_etcd_3(&version.body) && (has_no_list || !version.is_oxetcd))
    }

    async fn sync_unless(&self, is_harmless: impl AsyncFn(&Error) -> bool) -> Result<(), Exit> {
        let Self { client, global, .. } = self;
        let mut members = global.members.clone();
        if global.sync && !members.iter().all(Address::is_socket) {
            members = match client.sync().await {
                Ok(members) => members,
                Err(error) if is_harmless(&error).await => members,
                Err(error) => {
                    let peers = urls(&global.members, ", ");
                    let is_in_site = global.site.is_some();
                    let mut exit =
                        unreachable::explain(&peers, &error, &global.tls, is_in_site).await;
                    if self.lacks_v2(&error).await {
                        exit.lacks_v2_api = true;
                        exit.message += "\nhint: the server has only the v3 API; use 'etcdctl v3', or for import --api v3";
                    }
                    if is_in_site && self.has_met_unknown_ca() {
                        exit.message += "\nhint: if the fleet's secret was replaced, run etcdctl site login --secret-file with the new one, or get a new etcd.ca";
                    }
                    return Err(exit);
                }
            };
        }
        if global.debug {
            stderr::line(format_args!("Cluster-Peers: {}", urls(&members, " ")));
        }
        Ok(())
    }

    /// Returns whether an endpoint has shown a certificate from a CA that this session does not trust.
    fn has_met_unknown_ca(&self) -> bool {
        let mut failures = self
            .endpoints()
            .iter()
            .map(|member| self.tls().failures.last(member));
        failures.any(|failure| matches!(failure, Some(TlsError::UnknownCa(_))))
    }

    /// Adds the cause to the error for a 401, whose own text is the same for a wrong password and a missing permission.
    pub(crate) fn explain_refusal(&self, mut exit: Exit) -> Exit {
        if self.has_user() && exit.is_unauthorized {
            exit.message += match self.client.last_refusal() {
                Some(Refusal::Password) => "\nhint: the user name or the password is wrong",
                Some(Refusal::Permission) => {
                    "\nhint: the password is right, but no role of the user permits this"
                }
                None => "",
            };
        }
        exit
    }

    /// Returns the TLS settings of the command.
    pub(crate) fn tls(&self) -> &Connector {
        &self.global.tls
    }

    /// Returns whether the operator gave a user.
    pub(crate) fn has_user(&self) -> bool {
        self.global.has_user()
    }

    /// Returns the endpoints that the operator gave.
    pub(crate) fn endpoints(&self) -> &[Address] {
        &self.global.members
    }

    /// Creates a client of addresses that the cluster has named, with the same flags.
    pub(crate) fn client_of(&self, members: Vec<Address>) -> Client {
        client(&self.derived_flags(), members)
    }

    /// Returns the flags for addresses from a response. Those named by a server outside the cluster get no password.
    fn derived_flags(&self) -> GlobalOptions {
        let mut global = self.global.clone();
        if !self.client.has_stayed_in_cluster() {
            (global.credentials, global.token) = (None, None);
        }
        global
    }

    /// Returns this session, which also hides values if the keys have turned out to be secret.
    pub(crate) fn with_secrecy(&self, is_secret: bool) -> Self {
        let mut session = self.clone();
        session.global.hides_values |= is_secret;
        if is_secret && self.prints_bodies() {
            session.client = Arc::new(session.client_of(self.client.members()));
        }
        session
    }

    /// Returns a session whose writes of keys are changes with these terms.
    pub(crate) fn with_change_header(&self, header: ChangeHeader) -> Self {
        let mut session = self.clone();
        session.global.change_header = Some(header);
        let client = session.client_of(self.client.members());
        session.client = Arc::new(client.with_patience(self.global.is_patient));
        session
    }

    /// Returns this session, which also masks `secrets` in the output of hooks. The members forget
    /// a secret once it is replaced.
    pub(crate) fn with_masking(&self, secrets: Secrets) -> Self {
        let mut session = self.clone();
        session.global.masked = Arc::new(secrets);
        session
    }

    pub(crate) fn mask(&self, output: &mut Option<String>) {
        if let Some(text) = output {
            *text = self.global.masked.mask(text);
        }
    }

    /// Returns whether `--debug` prints the bodies of requests.
    pub(crate) fn prints_bodies(&self) -> bool {
        self.global.debug && !self.global.hides_values
    }

    /// Returns whether the command has `--no-values`, or its keys are secret.
    pub(crate) fn hides_values(&self) -> bool {
        self.global.hides_values
    }

    /// Returns whether the operator gave more than one endpoint.
    pub(crate) fn has_several_endpoints(&self) -> bool {
        self.global.endpoints.len() > 1
    }

    /// Creates a client without a user, whose requests `--debug` does not show.
    pub(crate) fn anonymous_client_of(&self, members: Vec<Address>) -> Client {
        let mut global = self.global.clone();
        let user = global.credentials.take();
        global.token = None;
        global.debug = false;
        let client = client(&global, members);
        if let Some(mut files) = global.credential_files {
            // It needs a renewed certificate too. The command's own client reports the reload.
            let mut current = Credentials {
                user,
                tls: global.tls,
            };
            client.set_credential_source(Box::new(move || {
                current = files.read(&current).ok()??;
                Some(Credentials {
                    user: None,
                    tls: current.tls.clone(),
                })
            }));
        }
        client
    }

    /// A client of the same members whose requests `--debug` does not show.
    pub(crate) fn silent_client(&self) -> Client {
        let global = GlobalOptions {
            debug: false,
            ..self.derived_flags()
        };
        client(&global, self.client.members())
    }

    /// Fetches the marks of secret v2 keys. `--debug` does not show this request.
    pub(crate) async fn fetch_secret_marks(&self) -> Result<SecretMarks, Error> {
        if self.global.debug {
            return self.silent_client().fetch_secret_marks().await;
        }
        self.client.fetch_secret_marks().await
    }

    /// Sends a GET request for an endpoint, and returns the response whatever its status.
    pub(crate) async fn fetch(&self, path: &str) -> Result<Answer, Error> {
        self.client.send(&Request::page(path)).await
    }

    /// Sends a request with any method, as [`Self::fetch`] does.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        json: Option<Value>,
    ) -> Result<Answer, Error> {
        let request = Request {
            method,
            body: json.map(|json| Body::Json(json.to_string().into())),
            ..Request::page(path)
        };
        self.client.send(&request).await
    }

    /// Send a request, and return the response and its event.
    ///
    /// # Errors
    ///
    /// The errors of the client, and those of the API.
    pub(crate) async fn send(&self, request: &Request) -> Result<(Answer, Event), Error> {
        let answer = self.client.send(request).await?;
        let event = answer.event()?;
        Ok((answer, event))
    }
}

/// A client of `members`, configured by the flags.
pub(crate) fn client(global: &GlobalOptions, members: Vec<Address>) -> Client {
    let mut client = Client::new(members)
        .with_tls(global.tls.clone())
        .with_protected_password(global.protects_password())
        .with_implied_parameters(global.implied_parameters)
        .with_idempotency_keys();
    if let Some((name, password)) = &global.credentials {
        client = client.with_credentials(name, password);
    }
    if let Some(token) = &global.token {
        client = client.with_token(token.clone());
    }
    if global.acts_as_host {
        client = client.with_host_rights();
    }
    if let Some(limit) = global.timeout {
        client = client.with_timeout(limit);
    }
    if let Ok(name) = std::env::var("SUDO_USER") {
        client = client.with_claim(&name);
    }
    if let Some(header) = &global.change_header {
        client = client.with_change_header(header);
    }
    if global.shows_output {
        client = client.with_secret_output();
    }
    if let Some(limit) = global.dial_timeout {
        client = client.with_connect_timeout(limit);
    }
    client = client.with_message_limits(global.message_limits);
    if global.debug && global.hides_values {
        client = client.with_observer(print_step_without_body);
    } else if global.debug {
        client = client.with_observer(print_step);
    }
    client
}

/// Lets the client of a long-running command read its credentials again.
fn follow_credential_files(global: &GlobalOptions, client: &Client) {
    let Some(mut files) = global.credential_files.clone() else {
        return;
    };
    let mut current = Credentials {
        user: global.credentials.clone(),
        tls: global.tls.clone(),
    };
    client.set_credential_source(Box::new(move || {
        let report = |exit: Exit| {
            let reason = exit.reason();
            stderr::line(format_args!(
                "etcdctl: warning: credentials not reloaded: {reason}"
            ));
        };
        current = files.read(&current).map_err(report).ok()??;
        stderr::line("etcdctl: credentials reloaded");
        Some(current.clone())
    }));
}

fn urls(members: &[Address], between: &str) -> String {
    let urls: Vec<String> = members.iter().map(Address::url).collect();
    urls.join(between)
}

/// Print what `--debug` shows.
fn print_step(step: Step<'_>) {
    match step {
        Step::Request(member, request) => {
            let url = if member.is_socket() {
                format!("--unix-socket {member} http://localhost")
            } else {
                member.url()
            };
            let mut example = format_curl(&url, request);
            if has_private_key(example.as_bytes()) {
                example = format_curl(&url, &mask_body(request));
            }
            stderr::line(format_args!("Curl-Example: {example}"));
        }
        Step::Failure(member, cause) => stderr::line(format_args!("{}: {cause}", member.url())),
    }
}

/// Prints what `--debug` shows with `--no-values`.
fn print_step_without_body(step: Step<'_>) {
    if let Step::Request(member, request) = step
        && request.body.is_some()
    {
        print_step(Step::Request(member, &mask_body(request)));
    } else {
        print_step(step);
    }
}

fn mask_body(request: &Request) -> Request {
    Request {
        body: Some(Body::Json("***".into())),
        ..request.clone()
    }
}

/// A request as a `curl` command, in the format of 0.4: without quotes for a shell.
fn format_curl(url: &str, request: &Request) -> String {
    let data: String = match &request.body {
        None => String::new(),
        Some(Body::Form(form)) => form_urlencoded::parse(form)
            .map(|(name, value)| format!(" -d {name}={value}"))
            .collect(),
        Some(Body::Json(json)) => {
            let mut parsed = serde_json::from_slice(json).unwrap_or_default();
            if mask_passwords(&mut parsed) {
                format!(" -d {parsed}")
            } else {
                format!(" -d {}", String::from_utf8_lossy(json))
            }
        }
    };
    format!("curl -X {} {url}{}{data}", request.method, request.target)
}

/// Replaces passwords and their hashes, and returns whether there were any.
fn mask_passwords(json: &mut Value) -> bool {
    let mut has_masked = false;
    for (name, value) in json.as_object_mut().into_iter().flatten() {
        if name.to_ascii_lowercase().contains("password") && value.is_string() {
            (*value, has_masked) = (Value::from("***"), true);
        }
    }
    has_masked
}

/// Print that a change was made.
///
/// # Errors
///
/// Stdout cannot be written.
pub(crate) fn print_done(session: &Session, done: &str) -> Result<(), Exit> {
    let json = json!({ "message": done });
    session.output.print_result(&format!("{done}\n"), &json)
}

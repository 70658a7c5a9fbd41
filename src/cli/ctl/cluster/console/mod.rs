//! `etcdctl console`: serves the members' web console on loopback, with the user's login.

mod gate;
mod peer;

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgMatches, Command};
use serde_json::json;
use tokio::net::TcpListener;

use oxetcd_client::relay::relay_connection;
use oxetcd_client::{Client, Request, random_key};
use oxetcd_system::host::{signals, stderr};

use crate::frame::session;
use crate::{Exit, GlobalOptions};
use gate::{Gate, PAGE, Refusal};

/// The pause after a failed `accept`, as when no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The time for which a connection of another user stays open, so that it can get its refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn command() -> Command {
    Command::new("console")
        .about("Serve the web console on this computer, read-only, with your login.")
        .after_help(
            "Example: etcdctl console\n\n\
             Open the address that it prints. The address works only for your user on this computer, \
             and only until you end the command.",
        )
}

/// Serves the console until SIGINT or SIGTERM.
pub(crate) fn run(global: &GlobalOptions, _: &ArgMatches) -> Result<(), Exit> {
    let failed =
        |error: io::Error| Exit::usage(format!("cannot serve the console on 127.0.0.1: {error}"));

    session::run(global, async |session| {
        check_member(&session.client).await?;

        let shutdown = signals::shutdown().map_err(failed)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .map_err(failed)?;
        let token = random_key().ok_or_else(|| Exit::usage("the system has no random numbers"))?;
        let gate = Gate::new(listener.local_addr().map_err(failed)?, token);

        // Start no browser, because every user could read the token in its command line.
        let url = gate.url();
        session
            .output
            .print_result(&format!("{url}\n"), &json!({ "url": url }))?;
        stderr::line(
            "Open this address in your browser. The console is read-only, and Ctrl-C ends it.",
        );

        tokio::select! {
            () = serve(&listener, &session.client, &gate) => {}
            _ = shutdown => {}
        }
        Ok(())
    })
}

/// Fails if the member refuses the login, or if its page cannot run below a token.
async fn check_member(client: &Client) -> Result<(), Exit> {
    for name in ["status", "relay.js"] {
        let answer = client
            .send(&Request::page(&format!("{PAGE}{name}")))
            .await?;
        if answer.status == 404 {
            return Err(Exit::refused(format!(
                "etcdctl console finds no console at {}: it is not oxetcd, or its release is too old",
                answer.member
            )));
        }
        Exit::unless_success(&answer)?;
    }
    Ok(())
}

async fn serve(listener: &TcpListener, client: &Arc<Client>, gate: &Gate) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };

        let (client, gate) = (Arc::clone(client), gate.clone());
        if peer::is_own_user(&stream) {
            tokio::spawn(relay_connection(client, stream, move |head| {
                gate.admit(head)
            }));
        } else {
            let refusing = relay_connection(client, stream, |_| Err(Refusal::User));
            tokio::spawn(tokio::time::timeout(REFUSAL_TIMEOUT, refusing));
        }
    }
}

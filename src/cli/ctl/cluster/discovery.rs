//! `etcdctl discovery new`.

use clap::{ArgMatches, Command};
use serde_json::json;

use oxetcd_base::cluster::Address;
use oxetcd_client::Request;
use oxetcd_system::net::ProxyRule;

use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("discovery")
        .about("Create discovery tokens.")
        .subcommand_required(true)
        .after_help("Example: etcdctl discovery new --size 3 --url http://discovery.example:8087")
        .subcommand(
            Command::new("new")
                .about("Create a token for a new cluster and print its URL, for the -discovery option of etcd.")
                .override_usage("etcdctl discovery new [--size N] --url URL")
                .after_help(
                    "Example: etcdctl discovery new --size 3 --url http://discovery.example:8087",
                )
                .args([
                    args::option("url", "URL", "URL of the discovery service.").required(true),
                    args::number("size", "N", "Maximum number of members of the new cluster (its activeSize).")
                        .value_parser(clap::value_parser!(u64).range(1..)),
                ]),
        )
}

/// Create a token.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let (_, matches) = args::subcommand(matches)?;
    let url = args::text(matches, "url").unwrap_or_default();
    let (service, path) = parse_url(url)?;
    let query = args::read_number(matches, "size").map_or_default(|n| format!("?size={n}"));
    session::runtime()?.block_on(async {
        let client = session::client(global, vec![service]).with_proxy(ProxyRule::Environment);
        let request = Request::page(&format!("{path}/new{query}"));
        let answer = client
            .send(&request)
            .await
            .map_err(|error| Exit::unreachable(format!("{url}: {error}")))?;
        Exit::unless_success(&answer)?;
        let token = String::from_utf8_lossy(&answer.body);
        if !token.contains("://") {
            return Err(Exit::refused(format!(
                "{url}: not a valid token URL: {token}"
            )));
        }
        let url = token.trim();
        let json = json!({ "url": url });
        global.output.print_result(&format!("{url}\n"), &json)
    })
}

/// The address of a URL, and its path without `/new`.
fn parse_url(url: &str) -> Result<(Address, String), Exit> {
    let (scheme, rest) = match url.split_once("://") {
        Some((scheme, rest)) => (format!("{scheme}://"), rest),
        None => (String::new(), url),
    };
    let port = if scheme == "https://" { 443 } else { 80 };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let address = Address::parse_with_port(&format!("{scheme}{authority}"), port)
        .map_err(|problem| Exit::usage(format!("--url: {url:?} {problem}")))?;
    let path = path.trim_end_matches('/');
    let path = path.trim_suffix("new").trim_end_matches('/');
    let slash = if path.is_empty() { "" } else { "/" };
    Ok((address, format!("{slash}{path}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_may_end_with_new() {
        let parsed = |url: &str| parse_url(url).map(|(address, path)| (address.to_string(), path));
        for (url, address, path) in [
            ("http://d.example", "d.example:80", ""),
            ("d.example:8087/new", "d.example:8087", ""),
            ("http://d.example:8087/a/b/", "d.example:8087", "/a/b"),
            ("http://d.example:8087/a/new", "d.example:8087", "/a"),
        ] {
            let wanted = (String::from(address), String::from(path));
            assert_eq!(parsed(url).expect(url), wanted, "{url}");
        }
        assert_eq!(parsed("ftp://d.example").expect_err("no http").code, 1);
        assert_eq!(parsed("").expect_err("nothing").code, 1);
    }
}

//! `etcdctl ls`.

use std::collections::HashMap;

use bytes::Bytes;
use clap::{Arg, ArgAction, ArgMatches, Command};

use oxetcd_client::{Get, Node, SecretMarks};

use super::echo::MASK;
use crate::frame::terminal::output;
use crate::frame::{args, session};
use crate::keys::v3::hints;
use crate::{Exit, GlobalOptions, Output};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("ls")
        .about("List the keys in a directory.")
        .override_usage("etcdctl ls [OPTIONS] [KEY]")
        .after_help(
            "Examples:\n  \
             etcdctl ls /\n  \
             etcdctl ls --recursive -p --sort /services",
        )
        .args([
            args::key("Directory to list (default: /)."),
            args::switch("recursive", "Also list the content of all subdirectories.").short('r'),
            args::switch("sort", "Sort by key."),
            args::switch(
                "quorum",
                "Make the read linearizable on etcd 2; on oxetcd it always is.",
            )
            .short('q'),
            Arg::new("p")
                .short('p')
                .action(ArgAction::SetTrue)
                .overrides_with("p")
                .help("Append / to directories."),
            args::switch(
                "values",
                "Print values too, after a tab; *** stands for a secret one.",
            ),
            args::switch(
                "hidden",
                "Also list hidden keys (those that begin with _); only oxetcd supports this.",
            ),
        ])
}

/// The text of a listing, and what it needs besides the nodes.
struct Listing {
    has_slashes: bool,
    has_values: bool,
    marks: SecretMarks,
    /// The values that are not UTF-8, by their keys.
    exact: HashMap<String, Bytes>,
    text: Vec<u8>,
}

/// List a directory.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(&global.with_parameters(super::EXACT), async |session| {
        let key = args::text(matches, "key").unwrap_or("/");
        let get = Get {
            recursive: matches.get_flag("recursive"),
            sorted: matches.get_flag("sort"),
            hidden: matches.get_flag("hidden"),
            quorum: matches.get_flag("quorum"),
            consistent: true,
        };
        let (mut answer, event) = hints::read_tree(session, key, &get).await?;

        let has_values = matches.get_flag("values") || session.output == Output::Json;
        let mut marks = SecretMarks::default();
        if has_values && answer.is_oxetcd {
            marks = session.fetch_secret_marks().await?;
        }
        if session.output == Output::Json {
            marks.mask(&mut answer)?;
            return Ok(session.output.print_directory(&answer)?);
        }

        let mut listing = Listing {
            has_slashes: matches.get_flag("p"),
            has_values,
            marks,
            exact: HashMap::from_iter(answer.read_exact_values()?),
            text: Vec::new(),
        };
        if !event.node.dir {
            listing.push_line(&event.node);
        }
        listing.push_children(&event.node);
        Ok(output::print_bytes(&listing.text)?)
    })
}

impl Listing {
    fn push_children(&mut self, node: &Node) {
        for child in &node.nodes {
            self.push_line(child);
            self.push_children(child);
        }
    }

    fn push_line(&mut self, node: &Node) {
        self.text.extend(node.key.as_bytes());
        if node.dir && self.has_slashes {
            self.text.push(b'/');
        }

        let exact = self.exact.get(&node.key).map(Bytes::as_ref);
        if self.has_values
            && !node.dir
            && let Some(value) = exact.or(node.value.as_deref().map(str::as_bytes))
        {
            let is_secret = self.marks.is_secret(&node.key, value);
            self.text.push(b'\t');
            self.text
                .extend(if is_secret { MASK.as_bytes() } else { value });
        }
        self.text.push(b'\n');
    }
}

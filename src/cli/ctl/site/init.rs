//! `etcdctl init`: writes the example site, and creates the fleet's secret.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use clap::{ArgMatches, Command};
use serde_json::json;

use oxetcd_base::access::site_layout::is_valid_name;
use oxetcd_base::cluster::secret::Secret;
use oxetcd_site::{NAME_RULE, SERVICE_SCHEMA, SITE_FILE, SITE_SCHEMA, list_schemas};

use super::credentials::{Credentials, read_given_secret, secret_file_option};
use crate::cluster::security::secret::generate;
use crate::frame::args;
use crate::{Exit, GlobalOptions};

/// The name of the example site.
const DEFAULT_NAME: &str = "production";

const SCHEMA_COMMENT: &str = "# yaml-language-server: $schema=";

macro_rules! example_file {
    ($path:literal) => {
        (
            $path,
            include_str!(concat!("../../../../cloud-config/shop/", $path)),
        )
    };
}

const EXAMPLE: [(&str, &str); 6] = [
    example_file!("site.yaml"),
    example_file!("services/edge/service.yaml"),
    example_file!("services/edge/files/etc/nginx/conf.d/shop.conf.j2"),
    example_file!("services/shop/service.yaml"),
    example_file!("services/shop/files/etc/systemd/system/shop.service"),
    example_file!("services/shop/files/srv/shop/index.html.j2"),
];

pub(crate) fn command() -> Command {
    Command::new("init")
        .about("Create a site: a directory that describes hosts and their services.")
        .after_help(
            "Example: etcdctl init shop\n\n\
             The site has a web service behind nginx, and belongs in git. The fleet's secret is created outside of it. \
             No file is overwritten.",
        )
        .args([
            args::required("directory", "DIR", "Directory of the site."),
            args::option("name", "NAME", "Name of the site in the cluster.").default_value(DEFAULT_NAME),
            secret_file_option(),
        ])
}

pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let directory = Path::new(args::text(matches, "directory").unwrap_or_default());
    let name = args::text(matches, "name").unwrap_or(DEFAULT_NAME);
    if !is_valid_name(name) {
        return Err(Exit::usage(format!("--name: expected {NAME_RULE}")));
    }

    let files = list_files(name);
    let mut paths = files.iter().map(|(path, _)| directory.join(path));
    if let Some(path) = paths.find(|path| path.symlink_metadata().is_ok()) {
        return Err(Exit::usage(format!(
            "{} exists, and init overwrites nothing: choose another directory",
            path.display()
        )));
    }
    let credentials = Credentials::locate(name)?;
    let secret = choose_secret(&credentials, matches)?;

    // Save the secret last, because it would block another attempt after a mistyped directory.
    write_files(directory, &files).map_err(Exit::cannot("write to", directory.display()))?;
    credentials.keep_secret(&secret)?;

    let site_file = directory.join(SITE_FILE).display().to_string();
    let secret_file = credentials.secret_path().display().to_string();
    let text = format!(
        "Site {name} created. Put your hosts into {site_file}, and then run in its directory:\n  \
         etcdctl site join PACKAGE\n  \
         etcdctl apply\n\
         {secret_file} gives full control of the cluster. Copy it to your password manager.\n"
    );
    let json = json!({ "site": name, "siteFile": site_file, "secretFile": secret_file });
    global.output.print_report(&text, &json)
}

/// Returns the secret for a new site. A saved secret needs consent, because it controls another site of this name.
fn choose_secret(credentials: &Credentials, matches: &ArgMatches) -> Result<Secret, Exit> {
    match (
        read_given_secret(matches)?,
        credentials.read_saved_secret()?,
    ) {
        (None, None) => Ok(Secret::parse(&generate()?).expect("a generated secret is valid")),
        (Some(given), None) => Ok(given),
        (Some(given), Some(saved)) if given == saved => Ok(given),
        (_, Some(_)) => Err(Exit::usage(format!(
            "{} belongs to an existing site: choose another --name, or give that file as --secret-file to use it again",
            credentials.secret_path().display()
        ))),
    }
}

/// Returns the path and the text of each file of a new site.
fn list_files(name: &str) -> Vec<(&'static str, String)> {
    let mut files = Vec::new();
    for (path, text) in EXAMPLE {
        let text = if path == SITE_FILE {
            format!(
                "{SCHEMA_COMMENT}{SITE_SCHEMA}\n{}",
                text.replacen(DEFAULT_NAME, name, 1)
            )
        } else if path.ends_with("/service.yaml") {
            format!("{SCHEMA_COMMENT}../../{SERVICE_SCHEMA}\n{text}")
        } else {
            text.to_owned()
        };
        files.push((path, text));
    }

    files.extend(list_schemas());
    files
}

fn write_files(directory: &Path, files: &[(&str, String)]) -> io::Result<()> {
    for (path, text) in files {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().unwrap_or(directory))?;
        File::create_new(&path)?.write_all(text.as_bytes())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use oxetcd_site::{compile, load};

    use super::*;

    #[test]
    fn a_new_site_is_the_whole_example_under_its_own_name() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        write_files(directory.path(), &list_files("staging"))?;

        let example = Path::new(oxetcd_testing::REPOSITORY).join("cloud-config/shop");
        let [written, example] = [directory.path(), example.as_path()]
            .map(|root| load(&root.join(SITE_FILE)).expect("the site loads"));
        assert!(written.files.keys().eq(example.files.keys()));
        assert_eq!(
            compile(&written).expect("the site is valid").header.name,
            "staging"
        );
        Ok(())
    }
}

//! The fleet's secret and the client certificate of a site. They are kept outside its repository.

use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches};
use x509_parser::pem::Pem;

use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::join_token::P256Key;
use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::util::user_file;
use oxetcd_site::{Header, parse_member_address};
use oxetcd_system::config::TlsFiles;
use oxetcd_system::host::atomic_file::{self, PRIVATE};
use oxetcd_system::host::{private_directory, stderr};
use oxetcd_system::net::managed::{Ca, read_public_key};
use oxetcd_system::net::tls::Connector;

use crate::cluster::security::certificates::{CA, CERTIFICATE, KEY};
use crate::cluster::security::token::read_secret;
use crate::frame::args;
use crate::{Exit, GlobalOptions};

/// The directory with this user's credentials for one site.
pub(super) struct Credentials {
    pub(super) directory: PathBuf,
}

/// Returns `global` with the site's members and certificate, unless flags or variables give others.
pub(crate) fn connect_options(
    global: &GlobalOptions,
    header: &Header,
) -> Result<GlobalOptions, Exit> {
    let mut options = with_members(global, header)?;
    if global.has_given_identity {
        return Ok(options);
    }

    let credentials = Credentials::locate(&header.name);
    let has_certificate = credentials
        .as_ref()
        .is_ok_and(|found| found.directory.join(CERTIFICATE).exists());
    if !has_certificate && global.has_given_peers {
        return Ok(options);
    }

    let directory = credentials?.directory;
    if !has_certificate {
        return Err(Exit::usage(format!(
            "no certificate for the site {}: run etcdctl site login (or etcdctl site join, if its hosts are new), or put the files of etcdctl host add into {}",
            header.name,
            directory.display()
        )));
    }

    let identity = TlsFiles {
        cert: directory.join(CERTIFICATE),
        key: directory.join(KEY),
        ca: None,
    };
    options.tls =
        Connector::of_client(Some(directory.join(CA)), Some(identity)).map_err(|error| {
            Exit::usage(format!(
                "{error}\nhint: etcdctl site login renews the certificate"
            ))
        })?;

    // Drop the user of the host's client configuration, which may belong to another cluster.
    options.credentials = None;
    options.credential_files = None;
    options.site = Some(header.name.clone());
    Ok(options)
}

/// Returns `global` with the site's members, unless a flag or a variable gives endpoints.
pub(super) fn with_members(global: &GlobalOptions, header: &Header) -> Result<GlobalOptions, Exit> {
    let mut options = global.clone();
    if !global.has_given_peers {
        options.members = list_members(header)?;
        options.endpoints = options.members.iter().map(Address::url).collect();
    }
    Ok(options)
}

/// Returns the client endpoints of the members, in the order of their names.
pub(super) fn list_members(header: &Header) -> Result<Vec<Address>, Exit> {
    let addresses = header.members.iter().map(|(name, text)| {
        parse_member_address(text)
            .map_err(|error| Exit::usage(format!("the address of {name} {error}")))
    });
    addresses.collect()
}

pub(super) fn secret_file_option() -> Arg {
    let help = "File with the fleet's secret. A copy is kept in ~/.config/etcdctl/sites/NAME/; site login and site replace-secret replace that copy.";
    args::option("secret-file", "FILE", help)
}

/// Reads the secret that `--secret-file` names.
pub(super) fn read_given_secret(matches: &ArgMatches) -> Result<Option<Secret>, Exit> {
    args::text(matches, "secret-file")
        .map(|path| read_secret(Path::new(path)))
        .transpose()
}

impl Credentials {
    pub(super) fn locate(site: &str) -> Result<Self, Exit> {
        // Ignore a relative directory, which could put the secret into the repository.
        let candidates = [
            std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from),
            std::env::home_dir().map(|home| home.join(".config")),
        ];
        let config = candidates
            .into_iter()
            .flatten()
            .find(|path| path.is_absolute());
        let config = config.ok_or_else(|| {
            Exit::usage("no directory for the site's credentials: set HOME or XDG_CONFIG_HOME")
        })?;

        Ok(Self {
            directory: config.join("etcdctl/sites").join(site),
        })
    }

    pub(super) fn secret_path(&self) -> PathBuf {
        self.directory.join("fleet.secret")
    }

    /// Returns the file that has the new secret until its replacement is complete.
    pub(super) fn pending_path(&self) -> PathBuf {
        self.directory.join("fleet.secret.new")
    }

    /// Returns the credentials of this user's other sites.
    pub(super) fn list_others(&self) -> Vec<Self> {
        let entries = self
            .directory
            .parent()
            .and_then(|sites| sites.read_dir().ok());
        let directories = entries
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let others = directories.filter(|directory| *directory != self.directory);
        others.map(|directory| Self { directory }).collect()
    }

    /// Returns the keys of the CAs that the members had at the last login; none before the first one.
    pub(super) fn read_cas(&self) -> Option<Vec<P256Key>> {
        let text = user_file::read(&self.directory.join(CA), user_file::SIZE_MAX).ok()?;
        let certificates = Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok);
        let keys = certificates.filter_map(|pem| read_public_key(&pem.contents.into()));
        Some(keys.collect())
    }

    pub(super) fn read_saved_secret(&self) -> Result<Option<Secret>, Exit> {
        let path = self.secret_path();
        if !path.exists() {
            return Ok(None);
        }
        read_secret(&path).map(Some)
    }

    /// Returns the secret of `--secret-file`, or else the saved one.
    pub(super) fn require_secret(&self, matches: &ArgMatches) -> Result<Secret, Exit> {
        if let Some(secret) = read_given_secret(matches)? {
            return Ok(secret);
        }
        self.read_saved_secret()?.ok_or_else(|| {
            Exit::usage(format!(
                "{} is missing: give the fleet's secret with --secret-file",
                self.secret_path().display()
            ))
        })
    }

    /// Saves the secret, unless the site has one.
    pub(super) fn keep_secret(&self, secret: &Secret) -> Result<(), Exit> {
        let path = self.secret_path();
        if path.exists() {
            return Ok(());
        }
        self.write_secret(&path, secret)
    }

    /// Saves a secret that the members have accepted. A differing one stays under another name, because it may be the only
    /// copy for another cluster.
    pub(super) fn replace_secret(&self, secret: &Secret) -> Result<(), Exit> {
        let path = self.secret_path();
        let Some(old) = self.read_saved_secret()?.filter(|saved| saved != secret) else {
            return self.keep_secret(secret);
        };

        let aside = path.with_extension(format!("secret.old-{}", derive_ca(&old)?.id()));
        self.write_secret(&aside, &old)?;
        self.write_secret(&path, secret)?;
        stderr::line(format_args!(
            "{} had another secret, which is now in {}",
            path.display(),
            aside.display()
        ));
        Ok(())
    }

    /// Writes a secret durably to a file in the directory.
    pub(super) fn write_secret(&self, path: &Path, secret: &Secret) -> Result<(), Exit> {
        let text = format!("{}\n", secret.to_hex());
        let created = private_directory::create(&self.directory);
        let written = created.and_then(|()| atomic_file::write(path, text.as_bytes(), PRIVATE));
        written
            .map(drop)
            .map_err(Exit::cannot("write", path.display()))
    }
}

/// Returns the public key of a secret's CA.
pub(super) fn derive_ca(secret: &Secret) -> Result<P256Key, Exit> {
    let ca = Ca::derive(secret).map_err(Exit::from_local)?;
    Ok(ca.key)
}

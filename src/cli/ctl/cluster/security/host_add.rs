//! `etcdctl host add`: the files of a client of managed TLS.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use clap::ArgMatches;
use hyper::Method;
use jiff::Timestamp;
use serde_json::json;
use x509_parser::pem::parse_x509_pem;

use oxetcd_base::access::ROOT;
use oxetcd_base::access::hosts::HostRefusal;
use oxetcd_base::cluster::join_token::P256Key;
use oxetcd_base::util::user_file;
use oxetcd_lifecycle::membership::enrolment::{HostList, Issued, ListedHost, NewClient};
use oxetcd_system::host::atomic_file::{self, PRIVATE};
use oxetcd_system::host::systemd::{CREDENTIAL_STORE, read_service_config};
use oxetcd_system::host::{private_directory, stderr};
use oxetcd_system::net::managed::{HostKey, read_public_key};

use super::certificates::{CA, CERTIFICATE, KEY};
use super::replaced_keys::{self, ReplacedKey, is_key_of, is_revoked};
use super::{auth, browser, host_api};
use crate::Exit;
use crate::frame::args;
use crate::frame::session::Session;

const CLIENT_ERRORS: Range<u16> = 400..500;

/// The directory of a client.
struct Files<'a> {
    directory: &'a Path,
    /// The public half of the private key that it had at the start.
    key: Option<P256Key>,
}

/// Enrols a client with a new key, or renews an enrolled one.
pub(crate) async fn add(session: &Session, name: &str, matches: &ArgMatches) -> Result<(), Exit> {
    let files = Files::open(Path::new(args::text(matches, "dir").unwrap_or(name)))?;
    check_not_of_service(files.directory)?;

    let (role, ttl) = (args::text(matches, "role"), matches.get_one("ttl").copied());
    let list = host_api::list(session).await?;
    files.mark_revoked(&list)?;

    let has_key = files.key.is_some() || list.get(name).is_none();
    if matches.get_flag("browser") && !has_key && role.is_none() {
        return Err(Exit::usage(format!(
            "--browser needs the private key of {name}: give its directory as --dir"
        )));
    }
    let Issued {
        certificate,
        ca,
        endpoints,
        v3_endpoints,
    } = match (list.get(name), role) {
        (Some(known), _) => {
            let replaced = files.find_replaced(&list, |host| host.name == name);
            let key = match &replaced {
                Some((_, replaced)) => Some(replaced.public),
                None => choose_key(known, &files, role.is_some())?,
            };

            let key = key.map(|key| key.to_string());
            let role = role.unwrap_or(&known.role).to_owned();
            let issued = renew(session, name, NewClient { role, key, ttl }).await?;
            if let Some((_, replaced)) = &replaced {
                files.take_back(replaced, name, &list)?;
            }
            issued
        }
        (None, Some(role)) => {
            check_unused(&list, &files)?;
            enrol(session, &list, name, role.to_owned(), ttl, &files).await?
        }
        (None, None) => {
            return Err(Exit::usage(format!(
                "--role is required, since {name} is not enrolled"
            )));
        }
    };
    match certificate {
        Some(pem) => files.write(CERTIFICATE, &pem)?,
        None => stderr::line(format_args!(
            "warning: only {CA} is written, since the cluster lacks the public key of {name}; for a new certificate, put its {CERTIFICATE} into the directory and repeat this command"
        )),
    }
    files.write(CA, &ca)?;
    if matches.get_flag("browser") || has_key && browser::path(files.directory).exists() {
        browser::export(files.directory, name)?;
    }
    let directory = files.directory.display();
    let mut done = if has_key {
        format!("Host {name} enrolled; its files are in {directory}")
    } else {
        format!("Host {name} renewed; it keeps its key, and needs the files in {directory}")
    };
    if let Some(expiry) = find_expiry(list.get(name), ttl) {
        done += &format!("; it expires on {}", expiry.strftime("%F %R UTC"));
    }

    let mut text = format!("{done}\n");
    if !endpoints.is_empty() {
        text += &format!("Endpoints: {}\n", endpoints.join(","));
    }
    if v3_endpoints != endpoints {
        text += &format!("Endpoints for v3 clients: {}\n", v3_endpoints.join(","));
    }
    let json = json!({"message": done, "endpoints": endpoints, "v3Endpoints": v3_endpoints});
    session.output.print_result(&text, &json)
}

/// Returns the expiry of a client that has just been enrolled or renewed. `known` is its earlier enrolment.
fn find_expiry(known: Option<&ListedHost>, ttl: Option<u64>) -> Option<Timestamp> {
    match ttl {
        None => known?.expiry,
        Some(0) => None,
        Some(seconds) => Timestamp::now()
            .checked_add(Duration::from_secs(seconds))
            .ok(),
    }
}

/// Renews the administrator whose present or replaced key is in `directory`, or else enrols a new key there. Returns the client's name.
///
/// `default_name` applies only to a new key, so that a renamed laptop keeps its enrolment.
pub(crate) async fn add_administrator(
    session: &Session,
    directory: &Path,
    given_name: Option<&str>,
    default_name: &str,
    ttl: u64,
) -> Result<String, Exit> {
    let files = Files::open(directory)?;
    let list = host_api::list(session).await?;
    files.mark_revoked(&list)?;

    let is_wanted = |host: &ListedHost| {
        host.role == ROOT && !host.revoked && given_name.is_none_or(|name| name == host.name)
    };
    let current = files.key.and_then(|key| {
        let mut hosts = list.hosts.iter();
        hosts.find(|host| is_wanted(host) && is_key_of(host, &key))
    });
    let replaced = files.find_replaced(&list, is_wanted);
    let known = current.or(replaced.as_ref().map(|(host, _)| *host));
    let name = known.map_or(given_name.unwrap_or(default_name), |host| &host.name);

    let role = ROOT.to_owned();
    let ttl = Some(ttl);
    let issued: Issued = if current.is_some() {
        let key = files.key.map(|key| key.to_string());
        renew(session, name, NewClient { role, key, ttl }).await?
    } else if let Some((_, replaced)) = &replaced {
        let key = Some(replaced.public.to_string());
        let issued = renew(session, name, NewClient { role, key, ttl }).await?;
        files.take_back(replaced, name, &list)?;
        issued
    } else if list.get(name).is_none() {
        enrol(session, &list, name, role, ttl, &files).await?
    } else {
        return Err(Exit::refused(format!(
            "{name} is revoked, or enrolled with another key or role: choose another --name"
        )));
    };

    let certificate = issued
        .certificate
        .ok_or_else(|| host_api::outdated("site login"))?;
    files.write(CERTIFICATE, &certificate)?;
    files.write(CA, &issued.ca)?;
    Ok(name.to_owned())
}

/// Gives the client whose key is in `directory` the members' present CAs, and keeps its expiry. Returns its name, or none
/// if `list` has no such client that is still valid.
pub(crate) async fn refresh(
    session: &Session,
    list: &HostList,
    directory: &Path,
) -> Result<Option<String>, Exit> {
    let Some((host, key)) = find_valid_client(list, directory) else {
        return Ok(None);
    };

    let files = Files {
        directory,
        key: Some(key),
    };
    let client = NewClient {
        role: host.role.clone(),
        key: Some(key.to_string()),
        ttl: None,
    };
    let issued = renew(session, &host.name, client).await?;

    if let Some(certificate) = &issued.certificate {
        files.write(CERTIFICATE, certificate)?;
    }
    files.write(CA, &issued.ca)?;
    Ok(Some(host.name.clone()))
}

/// Returns the client whose key is in `directory`, and that key, unless the client is revoked or expired.
pub(crate) fn find_valid_client<'l>(
    list: &'l HostList,
    directory: &Path,
) -> Option<(&'l ListedHost, P256Key)> {
    let key = Files::open(directory).ok()?.key?;
    let is_own = |host: &&ListedHost| is_key_of(host, &key) && !host.revoked && !host.expired;
    Some((list.hosts.iter().find(is_own)?, key))
}

/// Requests a new certificate for an enrolled client.
async fn renew(session: &Session, name: &str, client: NewClient) -> Result<Issued, Exit> {
    let path = format!("hosts/{name}");
    auth::parse(&host_api::send(session, Method::PUT, &path, Some(json!(client))).await?)
}

/// Returns the public key for a renewal; none for the one that the cluster has recorded.
fn choose_key(
    known: &ListedHost,
    files: &Files<'_>,
    has_role: bool,
) -> Result<Option<P256Key>, Exit> {
    let name = known.name.clone();
    let certified = files
        .read_certified_key()
        .filter(|key| is_key_of(known, key));
    match files.key.or(certified) {
        _ if known.revoked => Err(Exit::refused(HostRefusal::Revoked(name).to_string())),
        // The operator may mean another person, and expect a key.
        None if has_role => Err(Exit::refused(format!(
            "{}; to renew a client, leave out --role",
            HostRefusal::NameTaken(name)
        ))),
        key => Ok(key),
    }
}

/// Checks that this host's daemon would not take the client's files for its own certificate.
fn check_not_of_service(directory: &Path) -> Result<(), Exit> {
    let is_store = directory
        .canonicalize()
        .is_ok_and(|path| path == Path::new(CREDENTIAL_STORE));
    if is_store && read_service_config(&[]).is_some() {
        return Err(Exit::usage(format!(
            "etcd.service would take the files in {CREDENTIAL_STORE} for the certificate of its own port: use another --dir"
        )));
    }
    Ok(())
}

/// Checks that the directory is not that of another client.
fn check_unused(list: &HostList, files: &Files<'_>) -> Result<(), Exit> {
    let is_holder =
        |host: &&ListedHost| !host.revoked && files.key.is_some_and(|key| is_key_of(host, &key));
    match list.hosts.iter().find(is_holder) {
        Some(holder) => Err(Exit::refused(format!(
            "{}: use another --dir",
            HostRefusal::OtherName(holder.name.clone())
        ))),
        None => Ok(()),
    }
}

/// Enrols a new key: one that is in the directory may have been copied. The key is on disk before it is enrolled.
async fn enrol(
    session: &Session,
    list: &HostList,
    name: &str,
    role: String,
    ttl: Option<u64>,
    files: &Files<'_>,
) -> Result<Issued, Exit> {
    let (directory, had_directory) = (files.directory, files.directory.exists());
    let key = HostKey::generate().map_err(Exit::from_local)?;
    let earlier = replaced_keys::set_aside(directory, list);
    let earlier = earlier.map_err(|error| failed(directory, &error))?;
    files.write(KEY, &key.to_pem())?;
    let key = Some(key.public().to_string());
    let client = Some(json!(NewClient { role, key, ttl }));
    let path = format!("/v2/hosts/{name}");
    let answer = session.request(Method::PUT, &path, client).await;
    // After another failure the key may be enrolled.
    let is_refused = answer
        .as_ref()
        .is_ok_and(|answer| CLIENT_ERRORS.contains(&answer.status));
    if is_refused && let Some(earlier) = &earlier {
        fs::rename(earlier, directory.join(KEY)).map_err(|error| failed(earlier, &error))?;
    } else if is_refused {
        let _ = fs::remove_file(directory.join(KEY));
        if !had_directory {
            let _ = fs::remove_dir(directory);
        }
    } else if let Some(earlier) = &earlier {
        let _ = fs::remove_file(directory.join(browser::PASSWORD));
        stderr::line(format_args!(
            "warning: {name} was not enrolled, so it has a new key; the earlier one is now {}",
            earlier.display()
        ));
    }
    auth::parse(&host_api::expect(answer?)?)
}

impl<'a> Files<'a> {
    fn open(directory: &'a Path) -> Result<Self, Exit> {
        let path = directory.join(KEY);
        let key = replaced_keys::read_public(&path).map_err(|error| failed(&path, &error))?;
        Ok(Self { directory, key })
    }

    fn read_certified_key(&self) -> Option<P256Key> {
        let text = user_file::read(&self.directory.join(CERTIFICATE), user_file::SIZE_MAX).ok()?;
        read_public_key(&parse_x509_pem(text.as_bytes()).ok()?.1.contents.into())
    }

    fn write(&self, file: &str, text: &str) -> Result<(), Exit> {
        let path = self.directory.join(file);
        let created = private_directory::create(self.directory);
        let written = created.and_then(|()| atomic_file::write(&path, text.as_bytes(), PRIVATE));
        written.map(drop).map_err(|error| failed(&path, &error))
    }

    fn mark_revoked(&self, list: &HostList) -> Result<(), Exit> {
        replaced_keys::mark_revoked(self.directory, list)
            .map_err(|error| failed(self.directory, &error))
    }

    /// Finds a wanted client of `list` that has a replaced key, if the cluster does not know the present key.
    ///
    /// If it has revoked the present key, the whole directory may have been copied, so no other key of it is used either.
    fn find_replaced<'l>(
        &self,
        list: &'l HostList,
        is_wanted: impl Fn(&ListedHost) -> bool,
    ) -> Option<(&'l ListedHost, ReplacedKey)> {
        let is_known =
            |key| is_revoked(list, &key) || list.hosts.iter().any(|host| is_key_of(host, &key));
        if self.key.is_some_and(is_known) {
            return None;
        }

        replaced_keys::list(self.directory)
            .into_iter()
            .find_map(|replaced| {
                let mut valid = list.hosts.iter().filter(|host| !host.revoked);
                let host =
                    valid.find(|host| is_wanted(host) && is_key_of(host, &replaced.public))?;
                Some((host, replaced))
            })
    }

    fn take_back(&self, replaced: &ReplacedKey, name: &str, list: &HostList) -> Result<(), Exit> {
        let taken = replaced.take_back(self.directory, list);
        taken.map_err(|error| failed(self.directory, &error))?;
        stderr::line(format_args!(
            "this cluster knows {name} by an earlier key, which is now {} again",
            self.directory.join(KEY).display()
        ));
        Ok(())
    }
}

fn failed(path: &Path, error: &io::Error) -> Exit {
    Exit::usage(format!("{}: {error}", path.display()))
}

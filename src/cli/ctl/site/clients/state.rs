//! Compares the clients of a site file with those of its cluster, for `plan`, `apply` and `status`.

use std::collections::BTreeMap;
use std::path::Path;

use jiff::Timestamp;

use oxetcd_base::access::{Permissions, site_layout as layout};
use oxetcd_fleet::report::Level;
use oxetcd_fleet::services::view::{Advice, Finding};
use oxetcd_fleet::site::{SiteClient, SiteStatus};
use oxetcd_lifecycle::diagnosis::expiry::rate_now;
use oxetcd_site::{Check, Client, Compiled, Diagnostic, Header};

use super::certificate::Certificate;
use super::format_grants;
use crate::Exit;
use crate::site::locate::format_program;

/// The time by which an enrolment may outlast its certificate, in seconds. It covers differences between clocks.
const EXPIRY_TOLERANCE: i64 = 3600;

/// The facts about a site's clients that its compiler does not have.
#[derive(Default)]
pub(in crate::site) struct ClientCheck {
    certificates: BTreeMap<String, Certificate>,
    /// The start of a command that reaches the site from the current directory.
    program: String,
}

/// The reason why the cluster does not admit a declared client, or will soon stop admitting it.
struct Absence {
    text: String,
    /// The purpose of the command that corrects it, and the arguments of etcdctl.
    remedy: Option<(&'static str, String)>,
}

impl Absence {
    /// Returns the text with the remedy, as a command that begins with `program`.
    fn describe(self, program: &str) -> String {
        match self.remedy {
            Some((purpose, arguments)) => {
                format!("{}; {purpose}, run {program} {arguments}", self.text)
            }
            None => self.text,
        }
    }
}

/// Returns the findings of `status`, which are about the clients that the cluster does not admit,
/// or whose certificates expire soon.
pub(in crate::site) fn list_findings(header: &Header, status: &SiteStatus) -> Vec<Finding> {
    let names = header.clients.keys();
    let absences = names.filter_map(|name| match find_admitted(name, status) {
        Ok(enrolled) => find_near_expiry(name, enrolled),
        Err(absence) => Some(absence),
    });

    let to_finding = |Absence { text, remedy }| Finding {
        services: Vec::new(),
        level: Level::Warning,
        text,
        output: None,
        advice: Vec::from_iter(remedy.map(|(purpose, arguments)| Advice {
            purpose: purpose.to_owned(),
            command: format!("etcdctl {arguments}"),
        })),
        is_caveat: false,
    };
    absences.map(to_finding).collect()
}

impl ClientCheck {
    /// Reads the certificates of the clients, and fails if one is invalid.
    pub(in crate::site) fn read(site_file: &Path, header: &Header) -> Result<Self, Exit> {
        if header.clients.is_empty() {
            return Ok(Self::default());
        }

        let mut certificates = BTreeMap::new();
        for (name, client) in &header.clients {
            if let Some(certificate) = Certificate::read(site_file, client)? {
                certificates.insert(name.clone(), certificate);
            }
        }
        let program = format_program(site_file, site_file);
        Ok(Self {
            certificates,
            program,
        })
    }

    /// Returns the warnings of a plan that `site` does not allow.
    pub(in crate::site) fn list_warnings(
        &self,
        site: &Compiled,
        status: &SiteStatus,
    ) -> Vec<Diagnostic> {
        let mut warnings = Vec::new();
        for (name, declared) in &site.header.clients {
            match find_admitted(name, status) {
                Ok(enrolled) => {
                    let role = layout::client_role(&site.header.name, name);
                    let differences = [
                        self.compare_certificate(name, enrolled),
                        compare_grants(&role, declared, enrolled),
                    ];
                    for message in differences.into_iter().flatten() {
                        warnings.extend(site.report(
                            Check::DifferingClient,
                            declared.line,
                            message,
                        ));
                    }
                    if let Some(expiry) = find_near_expiry(name, enrolled) {
                        let message = expiry.describe(&self.program);
                        warnings.extend(site.report(Check::ExpiringClient, declared.line, message));
                    }
                }
                Err(absence) => {
                    let message = absence.describe(&self.program);
                    warnings.extend(site.report(Check::MissingClient, declared.line, message));
                }
            }
        }
        warnings
    }

    fn compare_certificate(&self, name: &str, enrolled: &SiteClient) -> Option<String> {
        let Some(certificate) = self.certificates.get(name) else {
            return Some(format!(
                "the client {name} has no `certificate`, so a rebuild of the cluster would lock it out; \
                 copy its etcd.cert into the site, and name that copy"
            ));
        };

        let (program, key) = (&self.program, certificate.key_id());
        if key != enrolled.key {
            return Some(format!(
                "the client {name} is enrolled with the key {:.16}, but its certificate has the key {key:.16}; \
                 if you mean to replace it, run {program} host forget {name}, and then {program} site login --accept-client {name}",
                enrolled.key
            ));
        }

        // A renewal keeps the key, so only the expiry shows that the site has an earlier certificate.
        let expiry = certificate.expiry?;
        let latest = u64::try_from(expiry.as_second() + EXPIRY_TOLERANCE).unwrap_or(0);
        if enrolled.expiry.is_some_and(|end| end <= latest) {
            return None;
        }
        Some(format!(
            "the client {name} was renewed, but its certificate in the site ends at {expiry}, and a rebuild of the cluster \
             would keep that date; copy its present etcd.cert into the site"
        ))
    }
}

fn compare_grants(role: &str, declared: &Client, enrolled: &SiteClient) -> Option<String> {
    let present = Permissions {
        read: enrolled.read.clone(),
        write: enrolled.write.clone(),
    };
    if enrolled.has_other_ranges {
        return Some(format!(
            "the role {role} has v3 ranges that this entry lacks, and that a rebuild of the cluster would lose; \
             see etcdctl role get {role}, and grant them with --path and in the entry instead"
        ));
    }
    if present == declared.permissions {
        return None;
    }

    Some(format!(
        "the role {role} has other grants ({}) than this entry ({}), and neither an apply nor a login changes them; \
         correct the entry, or use etcdctl role grant and role revoke",
        format_grants(&present),
        format_grants(&declared.permissions)
    ))
}

/// Describes the end of the client's certificate, if that is near enough for `doctor` to name it.
fn find_near_expiry(name: &str, enrolled: &SiteClient) -> Option<Absence> {
    let end = Timestamp::from_second(enrolled.expiry?.try_into().ok()?).ok()?;
    let (_, when) = rate_now(end)?;
    Some(Absence {
        text: format!("the certificate of the client {name} {when}"),
        remedy: Some(("to renew it", format!("host add {name} --ttl DURATION"))),
    })
}

/// Returns the enrolment of the client `name`, if the cluster admits it.
fn find_admitted<'s>(name: &str, status: &'s SiteStatus) -> Result<&'s SiteClient, Absence> {
    match status.clients.get(name) {
        Some(client) if client.is_revoked => Err(Absence {
            text: format!(
                "the client {name} is revoked; remove its entry from `clients`, because a rebuilt cluster would accept it again"
            ),
            remedy: None,
        }),
        Some(client) if client.is_expired => Err(Absence {
            text: format!("the certificate of the client {name} has expired"),
            remedy: Some(("to renew it", format!("host add {name} --ttl DURATION"))),
        }),
        Some(client) if client.lacks_ca => Err(Absence {
            text: format!("the client {name} has no current CA, so the members refuse it"),
            remedy: Some(("to renew its files", format!("host add {name}"))),
        }),
        Some(client) if client.has_role => Ok(client),
        Some(_) | None => Err(Absence {
            text: format!("the cluster lacks the client {name}, or its role"),
            remedy: Some((
                "to accept it once you have reviewed its entry",
                format!("site login --accept-client {name}"),
            )),
        }),
    }
}

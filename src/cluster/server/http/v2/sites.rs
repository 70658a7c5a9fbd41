//! `/v2/fleet/sites`: the hosts and the keys of a site, and the files that a host refuses to overwrite.
//! `/v2/fleet/services`: the view of the services.

use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;

use oxetcd_base::access::{Need, Principal};
use oxetcd_base::api::Api;
use oxetcd_fleet::history::ChangeRefusal;
use oxetcd_fleet::services::view::SERVICES_PATH;
use oxetcd_fleet::site::{REFUSED_DIFF_PATH, SITES_PATH};

use super::history::{check_keyspace, encode};
use super::params::find_parameter;
use crate::http::ApiState;
use crate::service::keys::history::HistoryFailure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SiteRoute<'a> {
    Status(&'a str),
    Keys(&'a str),
    RefusedDiff,
    Services,
}

impl<'a> SiteRoute<'a> {
    /// Returns the endpoint at a clean path.
    pub(crate) fn parse(path: &'a str) -> Option<Self> {
        if path == SERVICES_PATH {
            return Some(Self::Services);
        }
        if path == REFUSED_DIFF_PATH {
            return Some(Self::RefusedDiff);
        }

        let rest = path.strip_prefix(SITES_PATH)?;
        match rest.split_once('/') {
            None => Some(Self::Status(rest)),
            Some((site, "keys")) => Some(Self::Keys(site)),
            Some(_) => None,
        }
    }

    /// Returns the permission that it needs; `None` if the keys decide.
    pub(crate) fn need(self) -> Option<Need> {
        (self == Self::RefusedDiff).then_some(Need::ChangeCluster)
    }
}

pub(crate) async fn respond(
    api: &ApiState,
    route: SiteRoute<'_>,
    caller: Principal,
    request: &Request<Incoming>,
) -> Result<Bytes, HistoryFailure> {
    let service = &api.service;
    let reports = &api.administration.reports;
    let query = request.uri().query().unwrap_or_default();

    match route {
        SiteRoute::Status(site) => {
            let status = service
                .read_site_status(caller, reports.clone(), site.to_owned())
                .await?;
            encode(status).await
        }

        SiteRoute::Keys(site) => {
            check_keyspace(api.hides_v2_keys(&caller, request).then_some(Api::V2))?;
            encode(service.read_site_keys(caller, site.to_owned()).await?).await
        }

        SiteRoute::Services => {
            let site = find_parameter(query, "site");
            let hides_v2 = api.hides_v2_keys(&caller, request);
            let asks_for_output = super::fleet::asks_for_output(request);
            let view = service
                .read_service_view(caller, reports.clone(), site, hides_v2, asks_for_output)
                .await?;
            encode(view).await
        }

        SiteRoute::RefusedDiff => {
            reports.gather().await;
            let diff = find_refused_diff(api, query)?;
            encode(diff).await
        }
    }
}

fn find_refused_diff(api: &ApiState, query: &str) -> Result<Option<String>, ChangeRefusal> {
    let Some(host) = find_parameter(query, "host") else {
        return Err(ChangeRefusal::Invalid(
            "the query needs host, the name of a host".to_owned(),
        ));
    };

    let reports = api.administration.reports.list_heard();
    let heard = reports.iter().find(|heard| heard.report.name == host);
    match heard.and_then(|heard| heard.report.items.find_site()) {
        Some(site) => Ok(site.refused_diff.clone()),
        None => Err(ChangeRefusal::Invalid(format!(
            "no host {host} reports a site: see etcdctl host list"
        ))),
    }
}

//! The cluster as a reboot sees it. Voters are checked as by `etcdctl cluster-health`.

use std::sync::Arc;

use futures_util::future::join_all;

use oxetcd_agent::reboot::{RebootError, RebootFailure, RebootSession, Voter};
use oxetcd_base::cluster::Address;
use oxetcd_client::Client;

use crate::Exit;
use crate::cluster::health::cluster_health::find_failure;
use crate::cluster::health::survey::{Answered, Survey};
use crate::cluster::members;
use crate::frame::session::Session;

impl RebootSession for Session {
    fn client(&self) -> &Arc<Client> {
        &self.client
    }

    fn connect(&self, address: Address) -> Client {
        self.client_of(vec![address])
    }

    async fn list_voters(&self, checks: bool) -> Result<Vec<Voter>, RebootFailure> {
        let mut list = members::read_list(self).await.map_err(|exit| {
            RebootFailure::Unavailable(RebootError::Refused(exit.reason().to_owned()))
        })?;
        list.members
            .retain(|member| !list.learners.contains(&member.id));
        let failed = |member: members::Member, why: &str| Voter {
            name: if member.name.is_empty() {
                member.id
            } else {
                member.name
            },
            failure: Some(why.to_owned()),
        };
        // Those of the first members that have not joined count for the quorum.
        let mut voters = Vec::from_iter(
            list.unstarted
                .into_iter()
                .map(|member| failed(member, "it has not joined")),
        );
        if !checks {
            voters.extend(
                list.members
                    .into_iter()
                    .map(|member| failed(member, "not checked")),
            );
            return Ok(voters);
        }
        let survey = Survey::take_of(self, list.members).await;
        let check = async |one: &Answered| {
            let is_learner = one
                .answer
                .as_ref()
                .is_ok_and(|report| report.metrics.number_or_0("etcd_server_is_learner") > 0.0);
            Voter {
                name: one.member.name.clone(),
                // It is about to be promoted.
                failure: find_failure(self, one)
                    .await
                    .or(is_learner.then(|| String::from("it is still catching up"))),
            }
        };
        voters.extend(join_all(survey.members.iter().map(check)).await);
        Ok(voters)
    }

    fn describe(&self, error: RebootError) -> String {
        Exit::from(error).reason().to_owned()
    }
}

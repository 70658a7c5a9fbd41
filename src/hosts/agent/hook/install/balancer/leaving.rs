//! Keeps a removed balancer following its backends, because it gets requests until it is retired.

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::watch;

use oxetcd_client::Client;

use super::Balancer;
use crate::hook::install::deploy::Applier;
use crate::hook::keys::feed::Feeds;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::shutdown::Stage;
use crate::hook::record::declared::find_declaring_hook;
use crate::hook::record::state_file::RecordFile;
use crate::hook::status::notify::Notify;

/// Follows with the last good release until `stage` rises, or another hook takes one of the files.
/// Returns at once if the hook is no working balancer. Holds the lock of the state file meanwhile.
///
/// A balancer that cannot follow stays a follower, and so blocks withdrawals until its retirement
/// begins. It may still send requests to every backend in its files.
pub(in crate::hook) async fn follow_while_leaving(
    plan: StatePlan,
    client: Arc<Client>,
    mut stage: watch::Receiver<Stage>,
    notify: Rc<Notify>,
) {
    let print = notify.print;
    let (file, record) = match RecordFile::open(&plan.state, &plan.subject.label()) {
        Ok(opened) => opened,
        Err(error) => {
            return print(
                Some(&plan.name),
                &format!("warning: cannot follow the backends: {error}"),
            );
        }
    };
    if record.site.inputs.is_none() || record.is_command_pending {
        return;
    }

    let balancer = Balancer::start(&plan, &record, &Feeds::default(), &client, &notify);
    let mut applier = Applier::new(Arc::new(plan), client, file, record, stage.clone(), print);
    applier.balancer = balancer;

    while *stage.borrow() == Stage::Running && !has_lost_file(&applier.plan) {
        applier.follow_backends().await;
        tokio::select! {
            () = Balancer::wait(applier.balancer.as_ref()) => {}
            _ = stage.wait_for(|stage| *stage > Stage::Running) => break,
        }
    }

    notify.update(&applier.plan.name, |status| {
        status.follower = None;
        status.following = None;
    });
}

fn has_lost_file(plan: &StatePlan) -> bool {
    let dests = plan.resolved_dests();
    dests
        .iter()
        .any(|dest| find_declaring_hook(&plan.state, dest).is_some())
}

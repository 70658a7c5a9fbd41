//! A balancer that follows the keys of the web service. Its reloads take time, and may fail.

use super::config::Service;
use super::{Millis, World};

#[derive(Debug, Default)]
pub(super) struct Balancer {
    pub(super) reload_time: Millis,
    /// The end of a fault that fails every reload.
    pub(super) broken_until: Millis,
    /// Whether it cannot write another list. That shows only while the list should change.
    pub(super) has_full_disk: bool,
    /// Whether its last reload has failed, which its host reports.
    pub(super) is_failing: bool,
    /// The instances that get traffic.
    pub(super) backends: Vec<usize>,
    reload: Option<Reload>,
}

#[derive(Debug)]
struct Reload {
    backends: Vec<usize>,
    ends_at: Millis,
}

impl World {
    pub(super) fn advance_balancer(&mut self) {
        if self.balancer.reload.is_none() && self.has_quorum() {
            let backends: Vec<usize> = self
                .instances_of_service(Service::Web)
                .filter(|id| self.instances[*id].deadline.is_some())
                .collect();
            if backends != self.balancer.backends || self.balancer.is_failing {
                self.balancer.reload = Some(Reload {
                    backends,
                    ends_at: self.now + self.balancer.reload_time,
                });
            }
        }

        let Some(reload) = self
            .balancer
            .reload
            .take_if(|reload| reload.ends_at <= self.now)
        else {
            return;
        };

        let cannot_write = self.balancer.has_full_disk && reload.backends != self.balancer.backends;
        // Keep the last backends if the list would become empty, as the nginx example does.
        self.balancer.is_failing =
            reload.backends.is_empty() || self.balancer.broken_until > self.now || cannot_write;
        if !self.balancer.is_failing {
            self.trace(format_args!("the balancer uses {:?}", reload.backends));
            self.balancer.backends = reload.backends;
        }
    }

    /// Returns whether the balancer has applied the last change of an instance's key, or does not follow that key.
    pub(super) fn has_balancer_applied(&self, id: usize) -> bool {
        let instance = &self.instances[id];
        let agrees = |backends: &[usize]| backends.contains(&id) == instance.deadline.is_some();
        let stays_so = self
            .balancer
            .reload
            .as_ref()
            .is_none_or(|reload| agrees(&reload.backends));
        instance.service != Service::Web || agrees(&self.balancer.backends) && stays_so
    }

    /// Returns whether clients send requests to an instance.
    pub(super) fn gets_traffic(&self, id: usize) -> bool {
        match self.instances[id].service {
            Service::Web => self.balancer.backends.contains(&id),
            Service::Api | Service::Database => self.instances[id].deadline.is_some(),
        }
    }
}

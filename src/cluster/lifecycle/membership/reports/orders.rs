//! Spreads the order of a restart to all members, each of which passes it to its own hooks and to its workers.

use std::sync::Arc;

use tokio::time::timeout;

use oxetcd_fleet::report::restarts::RestartOrder;

use super::{Query, Reports, TIMEOUT};

impl Reports {
    /// Gives `order` to all members, without waiting for them. The client's next request makes up for a lost message.
    pub fn spread_order(self: &Arc<Self>, order: RestartOrder) {
        self.keep_order(order);

        for member in self.list_others() {
            let reports = Arc::clone(self);
            tokio::spawn(async move {
                let query = Query::Restart(order);
                let _ = timeout(TIMEOUT, reports.ask::<()>(&member, &query)).await;
            });
        }
    }

    /// Lists the orders for the response to a heartbeat.
    pub fn list_orders(&self) -> Vec<RestartOrder> {
        let own = self.own.as_ref();
        own.map(|own| own.list_orders()).unwrap_or_default()
    }

    pub(super) fn keep_order(&self, order: RestartOrder) {
        if let Some(own) = &self.own {
            own.add_order(order);
        }
    }
}

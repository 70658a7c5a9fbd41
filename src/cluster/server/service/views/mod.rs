//! Read-only views of hooks, services and sites.
//!
//! - `outcomes`: the rollout progress and outcome of key changes.
//! - `output`, `activity`: the output of failed steps, and the running steps. `output_rights` says who may read them.
//! - `events`: what the event hooks have done with a write.
//! - `service_view`: the facts for the view of the services. `event_hooks` adds the faults of event hooks.
//! - `sites`: the hooks, the keys and the hosts of a site.
//! - `hook_groups`: the key prefixes from which hosts load hook definitions.
//! - `templates`: the keys that hold templates, so that `etcdctl apply` can check changes to them.

mod activity;
mod event_hooks;
mod events;
mod hook_groups;
pub(super) mod outcomes;
pub(super) mod output;
pub(super) mod output_rights;
mod service_view;
mod sites;
pub(super) mod templates;

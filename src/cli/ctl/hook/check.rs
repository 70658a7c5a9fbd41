//! `etcdctl hook check` and `etcdctl hook run --once`: validate hooks and preview their rendered
//! files, without applying them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use oxetcd_agent::hook::{
    HookPlan, Previewer, SecretTemplates, StatePlan, check_templates, find_if_empty,
    find_unwatched, guess_type_mistakes, warn_of_units,
};
use oxetcd_agent::services::warn_of_unknown_names;
use oxetcd_base::api::Api;
use oxetcd_client::other_etcd::OtherEtcd;
use oxetcd_client::report::read_own_report;
use oxetcd_fleet::rollout::change::ROLLOUTS_OF_HOST_MAX;
use oxetcd_fleet::rollout::order::OrderGraph;
use oxetcd_hookfile::render::ClaimError;
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_template::sandbox::Batch;
use oxetcd_template::watched::subject::Subject;

use super::{key_hooks, other_etcd};
use crate::change::review::find_exposed;
use crate::frame::session::Session;
use crate::frame::terminal::log::print_line;
use crate::frame::terminal::output;
use crate::{Exit, GlobalOptions};

/// Validates the hook files. If a member is reachable, also renders their templates from the
/// current keys. With `must_render`, being unable to read the keys is an error. With the `state`
/// directory, also checks that the host can load its hooks from keys.
///
/// # Errors
///
/// Fails with the errors of all hooks.
pub(crate) async fn check(
    global: &GlobalOptions,
    hooks: &HookDirectory,
    names: &[String],
    must_render: bool,
    state: Option<&Path>,
) -> Result<(), Exit> {
    let other_etcd = other_etcd::find(global).await;
    let mut errors = match state {
        Some(state) => check_source(hooks, state, other_etcd.as_ref()),
        None => Vec::new(),
    };

    let mut plans = Vec::new();
    let mut subjects = Vec::new();
    for name in names {
        if let Ok(hook) = hooks.read(name) {
            warn_of_settings(name, &hook, other_etcd.is_some()).await;
            if let Some(server) = &other_etcd {
                errors.extend(other_etcd::list_errors(server, name, &hook));
            }
        }

        match HookPlan::read(hooks, name, Path::new("")) {
            Ok(plan) => {
                subjects.extend(plan.subjects().into_iter().map(|subject| (name, subject)));
                let verify = match &plan {
                    HookPlan::State(plan) => plan.verify.as_ref(),
                    HookPlan::Events(_) => None,
                };
                let specs = [plan.spec()].into_iter().chain(verify);
                for missing in specs.filter_map(|spec| spec.check().err()) {
                    print_line(Some(name), &format!("warning: {missing}"));
                }
                if let HookPlan::State(plan) = plan {
                    plans.push(*plan);
                }
            }
            Err(error) => errors.push(error.to_string()),
        }
    }
    errors.extend(find_conflicts(hooks, &plans));
    errors.extend(find_cycles(hooks, names));
    errors.extend(check_rollout_count(&plans));
    errors.extend(other_etcd::check_grpc(global, hooks, names).await);

    warn_of_unknown_services(global, &plans).await;
    warn_of_keys_elsewhere(global, &subjects).await;

    // Compile and render the templates of all hooks in one process.
    let _batch = Batch::default();
    let mut valid = Vec::new();
    for plan in plans {
        warn(&plan, &plan.warnings());
        let (is_valid, mut messages) = match check_templates(&plan) {
            Ok(warnings) => (true, warnings),
            Err(error) => (false, vec![format!("{}: error: {error}", plan.name)]),
        };
        hide_secrets(global, &plan, &mut messages).await;

        if is_valid {
            warn(&plan, &messages);
            valid.push(plan);
        } else {
            errors.extend(messages);
        }
    }

    valid.retain(|plan| plan.has_templates() || plan.at_once.is_some());
    if other_etcd.is_some_and(|server| !server.has_v2) {
        // The v2 hooks have their error, and would keep the others from being rendered.
        valid.retain(|plan| plan.subject.api == Api::V3);
    }

    let mut skipped = Vec::new();
    if !valid.is_empty() {
        skipped = render_each(global, &valid, &mut errors).await;
    }

    for reason in skipped {
        let reason = reason.lines().map(str::trim).collect::<Vec<_>>().join("; ");
        if must_render {
            errors.push(format!("error: templates not rendered: {reason}"));
        } else {
            print_line(None, &format!("warning: templates not rendered: {reason}"));
        }
    }

    if errors.is_empty() {
        Ok(())
    } else {
        Err(Exit::plain(1, errors.join("\n")))
    }
}

/// Returns an error if more hooks take turns than the cluster accepts from one host, and one of them
/// would fail for that. Only a site's hooks do, because any other hook works without its turns.
fn check_rollout_count(plans: &[StatePlan]) -> Option<String> {
    let count = plans.iter().filter(|plan| plan.at_once.is_some()).count();
    if count <= ROLLOUTS_OF_HOST_MAX || !plans.iter().any(StatePlan::requires_turns) {
        return None;
    }
    Some(format!(
        "error: {count} hooks take turns, but a host may have only {ROLLOUTS_OF_HOST_MAX} of them; merge some, or give them `rollout: false`"
    ))
}

/// Returns the errors that keep this host from loading hooks from keys.
fn check_source(hooks: &HookDirectory, state: &Path, server: Option<&OtherEtcd>) -> Vec<String> {
    match server.and_then(|server| other_etcd::check_opt_in(server, hooks.path())) {
        Some(error) => vec![error],
        None => key_hooks::check(hooks.path(), state),
    }
}

async fn warn_of_settings(name: &str, hook: &Hook, has_other_etcd: bool) {
    let mut warnings = if has_other_etcd {
        other_etcd::list_warnings(hook)
    } else {
        hook.list_warnings()
    };
    warnings.extend(hook.list_advice().into_iter().map(|advice| advice.text));
    warnings.extend(warn_of_units(hook).await);

    for warning in warnings {
        print_line(Some(name), &format!("warning: {warning}"));
    }
}

/// Returns an error for each of the hooks `names` whose `after` forms a cycle on this host.
fn find_cycles(hooks: &HookDirectory, names: &[String]) -> Vec<String> {
    let all = hooks.names().iter();
    let orders = Vec::from_iter(all.filter_map(|name| Some((name, hooks.read(name).ok()?.after))));
    let mut graph = OrderGraph::default();
    for (name, after) in &orders {
        graph.add(name, after);
    }

    let describe = |name: &String| Some(format!("{name}: error: {}", graph.describe_cycle(name)?));
    names.iter().filter_map(describe).collect()
}

/// Renders each hook from the current keys, printing its warnings and adding template errors to `errors`.
/// Returns the connection and read errors that caused hooks to be skipped.
async fn render_each(
    global: &GlobalOptions,
    plans: &[StatePlan],
    errors: &mut Vec<String>,
) -> Vec<String> {
    let session = match open(global, plans).await {
        Ok(session) => session,
        Err(exit) => {
            for plan in plans {
                print_guesses(global, plan).await;
            }
            return vec![exit.message];
        }
    };

    let mut previewer = Previewer::default();
    let mut skipped = Vec::new();
    for plan in plans {
        match previewer.preview(plan, &session.client, print_once).await {
            Ok(Ok(_)) => warn_of_exposed_secrets(&session, plan).await,
            Ok(Err(error)) => errors.push(format!("{}: error: {error}", plan.name)),
            Err(error) => {
                print_guesses(global, plan).await;
                skipped.push(error.to_string());
            }
        }
    }
    skipped
}

async fn warn_of_exposed_secrets(session: &Session, plan: &StatePlan) {
    let client = session.with_secrecy(true).client;
    for exposed in Box::pin(find_exposed(&client, &plan.name, plan.to_effective_hook())).await {
        warn(plan, &[exposed.text]);
    }
}

/// Prints likely type errors in a hook's templates. Used when the templates cannot be rendered
/// because the hook's keys cannot be read.
async fn print_guesses(global: &GlobalOptions, plan: &StatePlan) {
    let mut guesses = guess_type_mistakes(plan);
    hide_secrets(global, plan, &mut guesses).await;
    for guess in guesses {
        print_line(Some(&plan.name), &format!("note: {guess}"));
    }
}

/// Removes the reasons from messages about the inline templates of a hook in a secret key.
async fn hide_secrets(global: &GlobalOptions, plan: &StatePlan, messages: &mut [String]) {
    if messages.is_empty() {
        return;
    }

    let client = Session::new(global).client;
    let secret = SecretTemplates::find_inline(plan, &client).await;
    for message in messages {
        *message = secret.hide(message);
    }
}

fn warn(plan: &StatePlan, warnings: &[String]) {
    for warning in warnings {
        print_once(Some(&plan.name), &format!("warning: {warning}"));
    }
}

/// Prints a line unless it was printed before. This avoids duplicates when a template gives the
/// same warning during both compilation and rendering.
fn print_once(hook: Option<&str>, text: &str) {
    thread_local! {
        static PRINTED: RefCell<BTreeSet<(Option<String>, String)>> = RefCell::default();
    }

    let line = (hook.map(String::from), text.to_owned());
    if PRINTED.with_borrow_mut(|printed| printed.insert(line)) {
        print_line(hook, text);
    }
}

/// Returns an error for each file that is written both by a hook in `checked` and by another hook.
fn find_conflicts(hooks: &HookDirectory, checked: &[StatePlan]) -> Vec<String> {
    let mut writers = BTreeMap::new();
    let is_other =
        |name: &&String| !checked.is_empty() && checked.iter().all(|plan| plan.name != **name);
    for name in hooks.names().iter().filter(is_other) {
        if let Ok(HookPlan::State(plan)) = HookPlan::read(hooks, name, Path::new("")) {
            writers.extend(plan.resolved_dests().into_iter().map(|dest| (dest, name)));
        }
    }

    let mut errors = Vec::new();
    for plan in checked {
        for dest in plan.resolved_dests() {
            if let Some(other) = writers
                .insert(dest.clone(), &plan.name)
                .filter(|other| **other != plan.name)
            {
                errors.push(format!(
                    "{}: error: {}",
                    plan.name,
                    ClaimError::Taken(dest, other.clone())
                ));
            }
        }
    }
    errors
}

/// Prints how the rendered files of these hooks would change, and names their scripts. A hook that
/// fails does not keep the others from being shown.
///
/// # Errors
///
/// A hook file is invalid or unsafe, a template cannot be rendered, or no member is reachable.
pub(crate) async fn print_differences(
    global: &GlobalOptions,
    hooks: &HookDirectory,
    names: &[String],
    state: &Path,
) -> Result<(), Exit> {
    let mut errors = Vec::new();
    let mut plans = Vec::new();
    let mut subjects = Vec::new();
    for name in names {
        for note in hooks.read(name).iter().flat_map(Hook::describe_scripts) {
            print_line(Some(name), &format!("note: {note}"));
        }

        let plan = match HookPlan::read(hooks, name, state) {
            Ok(plan) => plan,
            Err(error) => {
                errors.push(error.to_string());
                continue;
            }
        };
        subjects.extend(plan.subjects().into_iter().map(|subject| (name, subject)));
        match plan {
            HookPlan::State(plan) if plan.has_templates() => plans.push(*plan),
            HookPlan::State(_) | HookPlan::Events(_) => {
                print_line(Some(name), "has no templates; there is nothing to show");
            }
        }
    }

    warn_of_keys_elsewhere(global, &subjects).await;
    if !plans.is_empty() {
        let printed = print_previews(global, &plans, &mut errors).await;
        if let Err(exit) = printed {
            errors.iter().for_each(|error| print_line(None, error));
            return Err(exit);
        }
    }

    if errors.is_empty() {
        Ok(())
    } else {
        Err(Exit::plain(1, errors.join("\n")))
    }
}

/// Prints the differences of each hook that can be rendered, and adds the failures of the others to `errors`.
async fn print_previews(
    global: &GlobalOptions,
    plans: &[StatePlan],
    errors: &mut Vec<String>,
) -> Result<(), Exit> {
    let client = open(global, plans).await?.client;
    let mut previewer = Previewer::default();
    for plan in plans {
        let previewed = previewer.preview(plan, &client, print_line).await;
        let files = match previewed.map_err(|failure| failure.error)? {
            Ok(files) => files,
            Err(error) => {
                errors.push(format!("{}: error: {error}", plan.name));
                continue;
            }
        };

        for file in files {
            if file.diff.is_empty() {
                print_line(
                    Some(&plan.name),
                    &format!("{} is up to date", file.path.display()),
                );
            }
            output::print(&file.diff)?;
        }
    }
    Ok(())
}

/// Warns about each name in a hook's `services` setting that matches no service on this host.
async fn warn_of_unknown_services(global: &GlobalOptions, plans: &[StatePlan]) {
    if plans.iter().all(|plan| plan.named_services().is_empty()) {
        return;
    }

    let report = read_own_report(&Session::new(global).client).await;
    let announcers = report
        .map(|report| report.items.services)
        .unwrap_or_default();

    for plan in plans {
        for warning in warn_of_unknown_names(&plan.list_expected_services(), &announcers).await {
            print_line(Some(&plan.name), &format!("warning: {warning}"));
        }
    }
}

/// Warns about each hook that finds no keys because it seems to look in the wrong place. For
/// example, it watches `/app` in v2, but the keys are in v3, or lack the leading slash. Also warns
/// of keys below a key that is watched without `recursive`.
///
/// Prints nothing if the cluster is unreachable.
async fn warn_of_keys_elsewhere(global: &GlobalOptions, subjects: &[(&String, Subject)]) {
    let client = Session::new(global).client;
    // Fetch the version first, so that the client selects a reachable member.
    if subjects.is_empty() || client.fetch_version().await.is_err() {
        return;
    }

    for (name, subject) in subjects {
        match find_if_empty(&client, subject).await {
            Ok(Some(text)) => print_line(Some(name), &format!("warning: {text}")),
            Ok(None) => {}
            Err(_) => break,
        }
        if let Ok(Some(text)) = find_unwatched(&client, subject, "`recursive: true`").await {
            print_line(Some(name), &format!("warning: {text}"));
        }
    }
}

/// Opens a session for reading the keys of these hooks.
async fn open(global: &GlobalOptions, plans: &[StatePlan]) -> Result<Session, Exit> {
    if plans.iter().any(|plan| plan.subject.api == Api::V2) {
        return Session::open(global).await;
    }
    // Do not fetch the member list. All hooks use v3, so the server might be an upstream etcd that
    // does not serve that list.
    Ok(Session::new(global))
}

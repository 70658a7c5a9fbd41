//! Turns the predicted harms into errors for the services that change.

use std::collections::BTreeSet;

use super::model::{Action, Plan};
use crate::checks::Severity;
use crate::diagnostic::Reach;
use crate::{Compiled, Diagnostic};

/// Lists the services of which `plan` gives something new to a present or a future host. A retirement gives nothing.
pub(super) fn list_changed(plan: &Plan) -> BTreeSet<&str> {
    let mut changed = BTreeSet::from_iter(plan.stored_only.iter().map(String::as_str));
    for change in &plan.changes {
        if change.effect.action != Action::Remove {
            changed.insert(&change.service);
        }
    }
    changed
}

/// Makes an error of each harm among `findings` that affects one of the `changed` services.
pub(super) fn raise(compiled: &Compiled, changed: &BTreeSet<&str>, findings: &mut [Diagnostic]) {
    for found in findings {
        if found.severity() == Severity::Harm {
            let mut services = changed.iter();
            found.is_imminent = services.any(|service| affects(compiled, found, service));
        }
    }
}

fn affects(compiled: &Compiled, found: &Diagnostic, service: &str) -> bool {
    // A service that no host runs has no variables, and none of its files is delivered.
    let Some(variables) = compiled.variables.get(service) else {
        return false;
    };
    let can_read_file = found.find_service().is_none_or(|owner| owner == service);

    match &found.reach {
        Reach::File => can_read_file,
        Reach::Variable(name) => can_read_file && variables.contains(name),
        Reach::Secret(name) => {
            let listed = compiled.secrets.get(service);
            listed.is_some_and(|secrets| secrets.contains(name))
        }
        Reach::Nothing => false,
    }
}

//! Names the sections of a kept document that no program applies at boot.

use oxetcd_base::yaml::read::read_first;
use oxetcd_base::yaml::report::Report;

use super::document::Sections;
use super::form::{self, Form};
use super::keys::{TOP, has_key};

/// Notes each section that `sections` leaves out, because a correction there would otherwise be lost in silence.
pub(super) fn report(bytes: &[u8], sections: &Sections, report: &mut Report) {
    let Some(Form::CloudConfig(text)) = form::detect(bytes, &mut Report::default()) else {
        return;
    };
    let Ok((root, _)) = read_first(&text) else {
        return;
    };

    for entry in root.quiet_entries() {
        if has_key(TOP, &entry.name) && !sections.has_top(&entry.name) {
            let message = format!(
                "{} is not applied at boot; after a change there, give the document to etcd-cloudinit --join",
                entry.name
            );
            report.note(entry.position, message);
        }
    }
}

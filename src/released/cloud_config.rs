//! The released items of `oxetcd::cloud_config`.

pub use oxetcd_cloudinit::{Context, Outcome, prepare};

pub mod accounts {
    pub use oxetcd_cloudinit::accounts::{Account, Accounts, Id, Owner};
}

pub mod addresses {
    pub use oxetcd_cloudinit::addresses::{Addresses, InvalidAddress, Kind};
}

pub mod apply {
    pub use oxetcd_cloudinit::apply::{Error, Host, Mode};
}

pub mod check {
    pub use oxetcd_cloudinit::check::{
        Checked, DropIn, File, HookChanges, KeyHolder, MODE, Unit, User, Verb, check,
    };
}

pub mod command {
    pub use oxetcd_cloudinit::command::{command, run};
}

pub mod document {
    pub use oxetcd_base::yaml::node::Located;
    pub use oxetcd_cloudinit::document::{
        Document, DropIn, FLANNEL, FileEntry, Hook, Sections, Setting, Unit, UnknownSection, User,
        Variable, Variables, parse,
    };
}

pub mod form {
    pub use oxetcd_cloudinit::form::{DOCUMENT_BYTES_MAX, Form, detect};
}

pub mod hook_record {
    pub use oxetcd_cloudinit::hook_record::{HookFile, HostHooks, parse, to_text};
}

pub mod interfaces {
    pub use oxetcd_cloudinit::interfaces::list_addresses;
}

pub mod merge {
    pub use oxetcd_cloudinit::merge::{HostState, Merged, Metadata};
}

pub mod node {
    pub use oxetcd_base::yaml::node::{Located, Node, Value};
}

pub mod paths {
    pub use oxetcd_cloudinit::paths::{
        ENVIRONMENT, FLANNEL_OPTIONS, HOOK_EXTENSION, HOOK_RECORD, HOSTS, INCOMPLETE, hook,
        secrets, variables,
    };
}

pub mod plan {
    pub use oxetcd_cloudinit::plan::{
        Changes, Command, Enable, File, Notify, Plan, Remaining, Service, Step, merge_environment,
        plan, remaining_commands,
    };
}

pub mod quote {
    pub use oxetcd_cloudinit::quote::{
        UnfitValue, environment_line, file_line, find_unfit, go_quoted, word,
    };
}

pub mod read {
    pub use oxetcd_base::yaml::read::read;
}

pub mod report {
    pub use oxetcd_base::yaml::report::{Finding, Position, Report, Severity};
}

pub mod sources {
    pub use oxetcd_cloudinit::sources::{Loaded, Source, SourceError};
}

pub mod substitute {
    pub use oxetcd_cloudinit::substitute::{find_unknown, substitute};
}

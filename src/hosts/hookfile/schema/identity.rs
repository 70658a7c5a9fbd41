//! The stored identity of a local hook: a text that differs whenever one of its settings does.
//!
//! Hosts and the cluster store a digest of this text, and take another digest for an edit, which
//! resumes a halted rollout. The text of an existing hook must therefore never change. Write a new
//! setting with [`Record::field_unless`], so that it appears only in the hooks that use it.
//!
//! Each encoder destructures its type without `..`, so a new field does not compile until it is
//! handled here.

use std::path::PathBuf;
use std::time::Duration;

use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::MinHealthy;

use super::field::OnFailure;
use super::file::Hook;
use super::literal::quote;
use super::path_item::{PathItem, PathKind};
use super::settings::{FileSettings, OnDrift, VarsKey};
use super::template::{Check, Syntax, Template, TemplateText};
use super::turn::{ShowOutput, TurnSettings};
use super::unit_action::UnitAction;
use super::written_guards::Rollout;
use crate::schema::wait::Wait;

impl Hook {
    /// Returns the text whose digest identifies this hook's settings.
    pub fn to_identity(&self) -> String {
        let Self {
            api,
            key,
            more_keys,
            recursive,
            words,
            user,
            environment,
            timeout,
            debounce,
            initial,
            json,
            retries,
            // Only state hooks store their identity.
            keeps_failures: _,
            stops,
            verify,
            healthy_for,
            canary_healthy_for,
            guards,
            concurrency,
            templates,
            paths,
            positions: _,
            prunes,
            prepare,
            retire_command,
            after,
            min_healthy,
            once,
            wait,
            warnings,
            // The texts of the scripts are among the commands.
            scripts: _,
            turn,
            files,
            // A local hook belongs to no site.
            site: _,
            source: _,
            is_detached: _,
            text: _,
        } = self;

        // The identity has only what is written, because the defaults have changed between releases.
        let rolls_back = &(guards.on_failure == Some(OnFailure::Rollback));
        let at_once = &guards.rollout.and_then(Rollout::to_at_once);
        let declines_turns = &(guards.rollout == Some(Rollout::Declined));
        let delays_expiring_keys = &(self.takes_turns_for_expiring_keys() && self.site.is_none());

        let files = FileSettings {
            strict: self.was_strict().then_some(true),
            ..files.clone()
        };
        Record::new("Hook")
            .field("api", api)
            .field("key", key)
            .field("more_keys", more_keys)
            .field("recursive", recursive)
            .field("words", words)
            .field("user", user)
            .field("environment", environment)
            .field("timeout", timeout)
            .field("debounce", debounce)
            .field("initial", initial)
            .field("json", json)
            .field("retries", retries)
            .field("stops", stops)
            .field("rolls_back", rolls_back)
            .field("verify", verify)
            .field("healthy_for", healthy_for)
            .field("at_once", at_once)
            .field("concurrency", concurrency)
            .field("templates", templates)
            .field("once", once)
            .field("wait", &wait.unwrap_or_default())
            .field("warnings", warnings)
            .field_unless("turn", turn, &TurnSettings::default())
            .field_unless("files", &files, &FileSettings::default())
            .field_unless("paths", paths, &Vec::new())
            .field_unless("prunes", prunes, &false)
            .field_unless("prepare", prepare, &None)
            .field_unless("retire_command", retire_command, &None)
            .field_unless("after", after, &Vec::new())
            .field_unless("min_healthy", min_healthy, &None)
            .field_unless("canary_healthy_for", canary_healthy_for, &None)
            .field_unless("declines_turns", declines_turns, &false)
            .field_unless("expiring_keys", delays_expiring_keys, &false)
            .finish()
    }
}

/// A group of settings, which is encoded as `Name { field: value, field: value }`.
struct Record {
    name: &'static str,
    fields: Vec<String>,
}

impl Record {
    fn new(name: &'static str) -> Self {
        Self {
            name,
            fields: Vec::new(),
        }
    }

    fn field(mut self, name: &str, value: &impl Encode) -> Self {
        self.fields.push(format!("{name}: {}", value.encode()));
        self
    }

    /// Adds a field unless it has the value that hooks had before the setting existed.
    fn field_unless<T: Encode + PartialEq>(self, name: &str, value: &T, unused: &T) -> Self {
        if value == unused {
            return self;
        }
        self.field(name, value)
    }

    fn finish(self) -> String {
        format!("{} {{ {} }}", self.name, self.fields.join(", "))
    }
}

/// A value that is part of a hook's identity.
trait Encode {
    fn encode(&self) -> String;
}

impl Encode for Template {
    fn encode(&self) -> String {
        let Self {
            text,
            dest,
            mode,
            owner,
            check,
            check_dir,
            creates_dirs,
            syntax,
        } = self;

        Record::new("Template")
            .field("text", text)
            .field("dest", dest)
            .field("mode", mode)
            .field("owner", owner)
            .field("check", check)
            .field("check_dir", check_dir)
            .field("creates_dirs", creates_dirs)
            .field_unless("syntax", syntax, &Syntax::Jinja)
            .finish()
    }
}

impl Encode for PathItem {
    fn encode(&self) -> String {
        let Self {
            kind,
            dest,
            mode,
            owner,
            check,
            check_dir,
            creates_dirs,
        } = self;

        Record::new("PathItem")
            .field("kind", kind)
            .field("dest", dest)
            .field("mode", mode)
            .field("owner", owner)
            .field("check", check)
            .field("check_dir", check_dir)
            .field("creates_dirs", creates_dirs)
            .finish()
    }
}

impl Encode for PathKind {
    fn encode(&self) -> String {
        match self {
            Self::Copy(key) => tag("Copy", key),
            Self::CopyDir(prefix) => tag("CopyDir", prefix),
            Self::Directory => String::from("Directory"),
            Self::Link(target) => tag("Link", target),
            Self::Absent => String::from("Absent"),
        }
    }
}

impl Encode for MinHealthy {
    fn encode(&self) -> String {
        match self {
            Self::Count(count) => tag("Count", count),
            Self::Majority => String::from("Majority"),
        }
    }
}

impl Encode for TurnSettings {
    fn encode(&self) -> String {
        let Self {
            unit_action,
            services,
            withdraws,
            verify_timeout,
            may_follow,
            show_output,
        } = self;

        Record::new("TurnSettings")
            .field("services", services)
            .field("withdraws", withdraws)
            .field("verify_timeout", verify_timeout)
            .field("may_follow", may_follow)
            .field("show_output", show_output)
            .field_unless("unit_action", unit_action, &None)
            .finish()
    }
}

impl Encode for FileSettings {
    fn encode(&self) -> String {
        let Self {
            vars,
            strict,
            check,
            drift,
        } = self;

        Record::new("FileSettings")
            .field("vars", vars)
            .field("is_strict", &strict.unwrap_or(false))
            .field("check", check)
            .field("drift", drift)
            .finish()
    }
}

impl Encode for UnitAction {
    fn encode(&self) -> String {
        let Self { units, reloads } = self;
        Record::new("UnitAction")
            .field("units", units)
            .field("reloads", reloads)
            .finish()
    }
}

impl Encode for Wait {
    fn encode(&self) -> String {
        let Self { min, max } = self;
        Record::new("Wait")
            .field("min", min)
            .field("max", max)
            .finish()
    }
}

impl Encode for TemplateText {
    fn encode(&self) -> String {
        match self {
            Self::File(path) => tag("File", path),
            Self::Inline(text) => tag("Inline", text),
            Self::Key(key) => tag("Key", key),
        }
    }
}

impl Encode for Check {
    fn encode(&self) -> String {
        match self {
            Self::Words(words) => tag("Words", words),
            Self::Line(line) => tag("Line", line),
        }
    }
}

impl Encode for VarsKey {
    fn encode(&self) -> String {
        tag("VarsKey", &self.as_str())
    }
}

impl Encode for Api {
    fn encode(&self) -> String {
        String::from(match self {
            Self::V2 => "V2",
            Self::V3 => "V3",
        })
    }
}

impl Encode for Syntax {
    fn encode(&self) -> String {
        String::from(match self {
            Self::Jinja => "Jinja",
            Self::Ansible => "Ansible",
        })
    }
}

impl Encode for ShowOutput {
    fn encode(&self) -> String {
        String::from(match self {
            Self::Root => "Root",
            Self::Readers => "Readers",
            Self::Nobody => "Nobody",
        })
    }
}

impl Encode for OnDrift {
    fn encode(&self) -> String {
        String::from(match self {
            Self::Restore => "Restore",
            Self::Report => "Report",
        })
    }
}

impl Encode for bool {
    fn encode(&self) -> String {
        self.to_string()
    }
}

impl Encode for u16 {
    fn encode(&self) -> String {
        self.to_string()
    }
}

impl Encode for u32 {
    fn encode(&self) -> String {
        self.to_string()
    }
}

/// Encodes a duration exactly, in the largest unit that it reaches, as in `1.5s` or `20ms`.
impl Encode for Duration {
    fn encode(&self) -> String {
        let nanoseconds = self.as_nanos();
        let (unit, per_unit, digits) = match nanoseconds {
            1_000_000_000.. => ("s", 1_000_000_000, 9),
            1_000_000.. => ("ms", 1_000_000, 6),
            1_000.. => ("µs", 1_000, 3),
            _ => ("ns", 1, 0),
        };

        let decimal = format!(
            "{}.{:0digits$}",
            nanoseconds / per_unit,
            nanoseconds % per_unit
        );
        let shortest = decimal.trim_end_matches('0').trim_end_matches('.');
        format!("{shortest}{unit}")
    }
}

impl Encode for &str {
    fn encode(&self) -> String {
        quote(self)
    }
}

impl Encode for String {
    fn encode(&self) -> String {
        self.as_str().encode()
    }
}

impl Encode for PathBuf {
    fn encode(&self) -> String {
        // No byte is lost, because the path comes from the text of a hook file.
        self.to_string_lossy().into_owned().encode()
    }
}

impl Encode for (String, String) {
    fn encode(&self) -> String {
        format!("({}, {})", self.0.encode(), self.1.encode())
    }
}

impl<T: Encode> Encode for Option<T> {
    fn encode(&self) -> String {
        match self {
            Some(value) => tag("Some", value),
            None => String::from("None"),
        }
    }
}

impl<T: Encode> Encode for Vec<T> {
    fn encode(&self) -> String {
        let items: Vec<String> = self.iter().map(Encode::encode).collect();
        format!("[{}]", items.join(", "))
    }
}

fn tag(name: &str, value: &impl Encode) -> String {
    format!("{name}({})", value.encode())
}

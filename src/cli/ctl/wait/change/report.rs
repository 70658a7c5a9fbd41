//! Prints the output of a multi-step command: text after each step, or one JSON object at the end.

use std::io::ErrorKind;

use serde_json::{Map, Value, json};

use oxetcd_fleet::history::AppliedChange;

use crate::frame::terminal::live::print_above;
use crate::frame::terminal::output::print;
use crate::{Exit, Output};

/// The output of a multi-step command. Text is printed at once, while JSON fields are collected until the end.
pub(crate) struct ChangeReport {
    output: Output,
    fields: Map<String, Value>,
    /// The last line of the text, if the command succeeds.
    verdict: Option<String>,
}

impl ChangeReport {
    pub(crate) fn new(output: Output) -> Self {
        Self {
            output,
            fields: Map::new(),
            verdict: None,
        }
    }

    /// Prints `text` immediately. With JSON output, instead stores `json` under `field`, to be
    /// printed at the end.
    pub(crate) fn add(&mut self, field: &str, text: &str, json: Value) -> Result<(), Exit> {
        if self.output != Output::Json {
            return print_unless_closed(text);
        }
        self.fields.insert(field.to_owned(), json);
        Ok(())
    }

    /// Adds a field that has no text form.
    pub(crate) fn add_json(&mut self, field: &str, json: Value) {
        if self.output == Output::Json {
            self.fields.insert(field.to_owned(), json);
        }
    }

    /// Adds a line such as `change 14: 1 changed, 1 removed`.
    pub(crate) fn add_change(
        &mut self,
        field: &str,
        change: &AppliedChange,
        undone: Option<u64>,
    ) -> Result<(), Exit> {
        let counts = [
            (change.added, "added"),
            (change.changed, "changed"),
            (change.removed, "removed"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let counts: Vec<String> = counts
            .map(|(count, verb)| format!("{count} {verb}"))
            .collect();

        let note = undone
            .map(|id| format!(" (undo of {id})"))
            .unwrap_or_default();
        let text = match change.id {
            Some(id) => format!("change {id}: {}{note}\n", counts.join(", ")),
            None => "no change\n".to_owned(),
        };
        self.add(field, &text, json!(change))
    }

    /// Sets the line that ends the text, below any later warnings. A failure has a verdict of its own.
    pub(crate) fn set_verdict(&mut self, verdict: String) {
        self.verdict = Some(verdict);
    }

    /// Appends `sentences` to the verdict, and returns the whole of it.
    pub(crate) fn extend_verdict(&mut self, sentences: &str) -> &str {
        let verdict = self.verdict.get_or_insert_default();
        if !verdict.is_empty() {
            verdict.push(' ');
        }
        verdict.push_str(sentences);
        verdict
    }

    /// Drops the collected JSON fields, because the command begins again.
    pub(crate) fn clear(&mut self) {
        self.fields.clear();
    }

    /// Corrects `wait.complete`, if the command fails although its own change has succeeded.
    pub(crate) fn mark_incomplete(&mut self) {
        if let Some(wait) = self.fields.get_mut("wait") {
            wait["complete"] = json!(false);
        }
    }

    /// Prints the verdict or the collected JSON, and returns `outcome`. The JSON is printed even on failure, as scripts need the
    /// change's ID.
    pub(crate) fn finish(self, outcome: Result<(), Exit>) -> Result<(), Exit> {
        if let Some(verdict) = &self.verdict
            && outcome.is_ok()
            && self.output != Output::Json
        {
            return print_unless_closed(&format!("{verdict}\n"));
        }
        if self.fields.is_empty() {
            return outcome;
        }
        print_unless_closed(&format!("{}\n", Value::Object(self.fields))).and(outcome)
    }
}

/// Prints `text`, and ignores a broken pipe. `etcdctl` normally treats a broken pipe as a reason to
/// exit with status 0, which here would report success before the work is done.
fn print_unless_closed(text: &str) -> Result<(), Exit> {
    match print_above(|| print(text)) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

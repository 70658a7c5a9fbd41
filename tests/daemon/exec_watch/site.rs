//! A member and a directory of template hooks.

use std::fs;
use std::path::PathBuf;

use oxetcd_testing::process::isolated;
use serde_json::{Value, json};

use super::commands::PRINT_CHANGE;
use super::hooks::Hooks;
use super::{Watcher, wait};

pub struct Site(pub Hooks);

/// The result of a run of `etcdctl`.
#[derive(Debug)]
pub struct Ran {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl Site {
    pub fn new(keys: &[(&str, &str)]) -> Self {
        let site = Self(Hooks::new(&[]));
        for (key, value) in keys {
            site.put(key, value);
        }
        site
    }

    pub fn put(&self, key: &str, value: &str) {
        let value: String = form_urlencoded::byte_serialize(value.as_bytes()).collect();
        self.0.scene.put(key, &value);
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.scene.directory.path().join(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("written");
    }

    pub fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.path(name)).ok()
    }

    /// Adds a hook on `/a` that renders `text` to the file `name`.
    pub fn hook(&self, name: &str, text: &str) {
        self.hook_with(name, &json!({"dest": self.path(name), "inline": text}));
    }

    pub fn hook_with(&self, name: &str, template: &Value) {
        let text = format!("key: /a\nwait: {{min: 0}}\ntemplates: [{template}]\n");
        self.write(&format!("hooks.d/{name}.yaml"), &text);
    }

    /// Runs a shell line, in which `etcdctl` uses the member.
    pub fn shell(&self, line: &str) -> Ran {
        let member = self.0.scene.cluster.members[0].client;
        let script = format!("etcdctl() {{ \"$0\" --no-sync -C {member} \"$@\"; }}; {line}");
        let mut command = isolated("sh");
        command.args(["-c", &script, env!("CARGO_BIN_EXE_etcdctl")]);
        let output = command
            .current_dir(self.path(""))
            .output()
            .expect("it runs");
        let [out, err] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
        Ran {
            code: output.status.code(),
            out,
            err,
        }
    }

    /// Runs `etcdctl`, which must succeed, and returns its output.
    pub fn ctl(&self, arguments: &str) -> String {
        let ran = self.shell(&format!("etcdctl {arguments}"));
        assert_eq!(ran.code, Some(0), "{arguments}: {ran:?}");
        ran.out
    }

    pub fn start(&self) -> Watcher {
        self.0.start(&["run", "--all", "--state-dir", "state"])
    }

    /// Adds an event hook `log` and a template hook `all` on `/a` of an API, and returns the command that writes its keys.
    pub fn add_both(&self, api: &str) -> &'static str {
        let head = format!("api: {api}\nkey: /a\nrecursive: true\n");
        let command = format!("command: {PRINT_CHANGE}");
        self.write("hooks.d/log.yaml", &format!("{head}{command}\n"));
        let text = "{% for n in tree('/a') %}{{ n.name }}{{ n.value }}{% endfor %}.";
        let template = json!({"dest": self.path("all"), "inline": text});
        let rest = format!("wait: {{min: 0}}\ntemplates: [{template}]\n");
        self.write("hooks.d/all.yaml", &(head + &rest));
        if api == "v3" { "v3 put" } else { "set" }
    }

    /// Starts all hooks with further flags.
    pub fn start_with(&self, flags: &str) -> Watcher {
        let line = format!("run --all --state-dir state {flags}");
        self.0.start(&line.split_whitespace().collect::<Vec<_>>())
    }

    pub fn wait_for(&self, name: &str, text: &str) {
        wait(
            || self.read(name).as_deref() == Some(text),
            || format!("{text:?}: {:?} {:?}", self.read(name), self.read("err")),
        );
    }

    pub fn wait_for_status(&self, text: &str) {
        let status = || self.shell("etcdctl hook status --state-dir state").out;
        wait(|| status().contains(text), status);
    }

    /// Waits for the file of a running hook, or for its error.
    pub fn outcome(&self, name: &str) -> Result<String, String> {
        let error = || {
            let log = self.read("err")?;
            let mut lines = log
                .split_inclusive('\n')
                .filter(|line| line.ends_with('\n'));
            lines
                .find(|line| line.contains(&format!(" {name}: cannot")))
                .map(String::from)
        };
        wait(
            || self.read(name).or_else(error).is_some(),
            || format!("{name}: {:?}", self.read("err")),
        );
        self.read(name).ok_or_else(|| error().unwrap_or_default())
    }
}

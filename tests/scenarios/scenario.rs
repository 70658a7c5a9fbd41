//! Scenarios: steps in order, some of which continue in the background.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::etcdctl::Run;
use crate::exchange::{Exchange, Request};
use crate::expect;
use crate::server::Server;

/// The limit of every wait for a response or a command. It is generous, because it only bounds a failure.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// The default time for which a request or command must stay pending, in seconds.
const PENDING_SECONDS: f64 = 5.0;

/// The default time for which a command runs before its interrupt, in seconds.
const INTERRUPT_SECONDS: f64 = 0.3;

/// The pause between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The spellings of etcd 2.3 that a recorded case uses as examples of unknown ones, each with one that is still unknown.
const KNOWN_SPELLINGS: [(&str, &str); 3] = [
    ("&noValueOnSuccess=true", "&unknown=true"),
    (r#"["ls", "-q","#, r#"["ls", "-y","#),
    ("<...>-q<...>", "<...>-y<...>"),
];

/// A file of recorded scenarios.
pub struct File {
    /// The name of what its server needs.
    pub needs: Option<String>,
    pub scenarios: Vec<Scenario>,
}

/// A scenario.
pub struct Scenario {
    name: String,
    prefix: String,
    steps: Vec<Value>,
}

/// The state of a scenario that is played.
struct Player<'a> {
    server: &'a Server,
    /// The store index at the start.
    base: u64,
    started: Instant,
    /// The total of the recorded sleeps so far.
    slept: Duration,
    /// The counters at the start.
    counters: BTreeMap<String, u64>,
    waiting: HashMap<String, (Exchange, String)>,
    commands: HashMap<String, Run>,
}

impl File {
    /// Read and parse a file of scenarios.
    pub fn read(path: &Path) -> Self {
        let name = path.file_stem().expect("a name").to_string_lossy();
        let text = std::fs::read_to_string(path).expect("a file");
        let text = KNOWN_SPELLINGS
            .iter()
            .fold(text, |text, (known, unknown)| text.replace(known, unknown));
        let document: Value =
            serde_json::from_str(&text).unwrap_or_else(|error| panic!("{name}: {error}"));
        let scenarios = document["scenarios"].as_array().expect("scenarios");
        let text_of = |value: &Value| value.as_str().expect("a text").to_owned();
        let scenario = |scenario: &Value| Scenario {
            name: format!("{name}: {}", text_of(&scenario["name"])),
            prefix: text_of(&scenario["prefix"]),
            steps: scenario["steps"].as_array().expect("steps").clone(),
        };
        Self {
            needs: document["needs"].as_str().map(str::to_owned),
            scenarios: scenarios.iter().map(scenario).collect(),
        }
    }
}

impl Scenario {
    /// Number of steps.
    pub fn steps(&self) -> usize {
        self.steps.len()
    }

    /// Total of its waits, in seconds.
    pub fn waits(&self) -> f64 {
        let seconds = |step: &Value| {
            let within = step["expect"]["pending"]
                .as_bool()
                .and(step["within"].as_f64());
            step["sleep"].as_f64().or(within).unwrap_or(0.0)
        };
        self.steps.iter().map(seconds).sum()
    }

    /// Play it. Returns a line for each difference.
    pub fn play(&self, server: &Server) -> Vec<String> {
        let wipe = format!("DELETE /v2/keys{}?recursive=true", self.prefix);
        fetch(&server.client, &wipe);

        // A command is known to watch once the number of watchers grows, so those of earlier scenarios must be gone.
        if self.steps.iter().any(|step| step["ctl"].is_array()) {
            poll(|| watchers(server) == 0);
        }

        let mut player = Player {
            server,
            base: index(server),
            started: Instant::now(),
            slept: Duration::ZERO,
            counters: self
                .steps
                .iter()
                .find_map(|step| Some(counters(server, step["delta"].as_str()?)))
                .unwrap_or_default(),
            waiting: HashMap::new(),
            commands: HashMap::new(),
        };
        let mut failures = Vec::new();
        for (number, step) in (1..).zip(&self.steps) {
            if let Some(seconds) = step["sleep"].as_f64() {
                player.sleep(Duration::from_secs_f64(seconds), &self.steps[number]);
                continue;
            }
            for difference in player.step(step) {
                let what = if step["do"].is_null() {
                    &step["ctl"]
                } else {
                    &step["do"]
                };
                failures.push(format!("{} #{number} {what}: {difference}", self.name));
            }
        }
        fetch(&server.client, &wipe);
        failures
    }
}

fn is_pending(step: &Value) -> bool {
    step["expect"]["pending"] == true
}

/// Returns how long to wait for the end of a request or command. The recorded time counts only if no end is expected.
fn time_to_wait(step: &Value) -> Duration {
    if is_pending(step) {
        Duration::from_secs_f64(step["within"].as_f64().unwrap_or(PENDING_SECONDS))
    } else {
        ANSWER_MAX
    }
}

/// Waits until a condition holds, for at most [`ANSWER_MAX`]. The comparison that follows reports a failure.
fn poll(mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() && started.elapsed() < ANSWER_MAX {
        std::thread::sleep(POLL_INTERVAL);
    }
}

impl Player<'_> {
    /// Sleeps, and then waits for the expiries that the next step expects, which load may delay.
    fn sleep(&mut self, time: Duration, next: &Value) {
        std::thread::sleep(time);
        self.slept += time;

        if let Some(path) = next["delta"].as_str() {
            return poll(|| self.check_growth(path, next).is_empty());
        }
        let expected = next["expect"]["headers"]["X-Etcd-Index"].as_str();
        let expected = self.fill(expected.expect("an index after a sleep"));
        let expected: u64 = expected.parse().expect("an index");
        let is_write = !next["do"].as_str().expect("a request").starts_with("GET ");
        poll(|| index(self.server) + u64::from(is_write) >= expected);
    }

    fn step(&mut self, step: &Value) -> Vec<String> {
        if step["ctl"].is_array() {
            return self.command(step);
        }
        let command = step["await"].as_str().or(step["interrupt"].as_str());
        if let Some(name) = command.filter(|name| self.commands.contains_key(*name)) {
            return self.end(name, step);
        }
        if let Some(path) = step["delta"].as_str() {
            return self.check_growth(path, step);
        }
        if let Some(name) = step["await"].as_str() {
            let (exchange, target) = &self.waiting[name];
            let compare = || {
                let answer = exchange.answer();
                expect::differences(step, target, answer.as_ref(), &|text| self.fill(text))
            };

            // A stream stays pending, so first wait for what it must have delivered.
            if is_pending(step) {
                poll(|| compare().is_empty());
            }
            exchange.wait(time_to_wait(step));
            return compare();
        }
        let to = if step["on"] == "peer" {
            &self.server.peer
        } else {
            &self.server.client
        };
        for _ in 1..step["times"].as_u64().unwrap_or(1) {
            Exchange::start(to, self.request(step)).wait(ANSWER_MAX);
        }
        let request = self.request(step);
        let target = request.target.clone();
        let exchange = Exchange::start(to, request);
        if let Some(name) = step["bg"].as_str() {
            exchange.wait_for_head(ANSWER_MAX);
            self.waiting.insert(name.to_owned(), (exchange, target));
            return Vec::new();
        }
        exchange.wait(ANSWER_MAX);
        expect::differences(step, &target, exchange.answer().as_ref(), &|text| {
            self.fill(text)
        })
    }

    /// Run `etcdctl`, possibly in the background.
    fn command(&mut self, step: &Value) -> Vec<String> {
        let mut arguments = Vec::new();
        if step["raw"] != true {
            arguments.extend(["-C".to_owned(), format!("http://{}", self.server.client)]);
            arguments.extend(self.texts(&step["pre"]));
        }
        arguments.extend(self.texts(&step["ctl"]));
        let stdin = self.fill(step["stdin"].as_str().unwrap_or_default());
        let variables: Vec<(String, String)> = step["env"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, value)| (name.clone(), self.fill(value.as_str().expect("a text"))))
            .collect();
        let before = watchers(self.server);
        let mut run = Run::start(&arguments, &stdin, &variables);
        if let Some(name) = step["bg"].as_str() {
            poll(|| watchers(self.server) > before || run.outcome().code.is_some());
            self.commands.insert(name.to_owned(), run);
            return Vec::new();
        }
        run.wait(ANSWER_MAX);
        expect::command_differences(step, &run.outcome(), &|text| self.fill(text))
    }

    /// Check a command in the background after an interrupt or its exit.
    fn end(&mut self, name: &str, step: &Value) -> Vec<String> {
        let mut run = self.commands.remove(name).expect("it was started");
        let is_interrupted = step["interrupt"].is_string();

        // The command does not end by itself, so first wait for what it must have printed.
        if is_interrupted || is_pending(step) {
            poll(|| {
                let outcome = run.outcome();
                let missing = expect::output_differences(step, &outcome, &|text| self.fill(text));
                missing.is_empty() || outcome.code.is_some()
            });
        }
        if is_interrupted {
            let after = step["after"].as_f64().unwrap_or(INTERRUPT_SECONDS);
            std::thread::sleep(Duration::from_secs_f64(after));
            run.interrupt();
        }

        run.wait(time_to_wait(step));
        let outcome = run.outcome();
        // It may be checked again.
        self.commands.insert(name.to_owned(), run);
        expect::command_differences(step, &outcome, &|text| self.fill(text))
    }

    fn texts(&self, list: &Value) -> Vec<String> {
        let texts = list.as_array().into_iter().flatten();
        texts
            .map(|text| self.fill(text.as_str().expect("a text")))
            .collect()
    }

    fn request(&self, step: &Value) -> Request {
        let line = self.fill(step["do"].as_str().expect("a request"));
        let (method, target) = line.split_once(' ').expect("a method and a path");
        let mut form = form_urlencoded::Serializer::new(String::new());
        let mut add = |name: &str, value: &Value| {
            form.append_pair(name, &self.fill(value.as_str().expect("a value")));
        };
        let fields = &step["form"];
        for (name, value) in fields.as_object().into_iter().flatten() {
            add(name, value);
        }
        for pair in fields.as_array().into_iter().flatten() {
            add(pair[0].as_str().expect("a name"), &pair[1]);
        }
        let form = (!fields.is_null()).then(|| form.finish());
        let body = form.or_else(|| step["body"].as_str().map(|body| self.fill(body)));
        let mut headers = BTreeMap::new();
        if body.is_some() {
            headers.insert("Content-Type", Some("application/x-www-form-urlencoded"));
        }
        for (name, value) in step["headers"].as_object().into_iter().flatten() {
            headers.insert(name.as_str(), value.as_str());
        }
        let headers = headers
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), self.fill(value?))));
        Request {
            method: method.to_owned(),
            target: target.to_owned(),
            headers: headers.collect(),
            body: body.map(String::into_bytes),
        }
    }

    /// Check the growth of the counters, without those of reads, which the server does too.
    fn check_growth(&self, path: &str, step: &Value) -> Vec<String> {
        let now = counters(self.server, path);
        let grown = now.into_iter().map(|(name, count)| {
            let before = self.counters.get(&name).copied().unwrap_or(0);
            (name, count.saturating_sub(before))
        });
        let grown: BTreeMap<_, _> = grown
            .filter(|(name, count)| *count != 0 && !name.starts_with("gets"))
            .collect();
        let wanted = step["expect"]["body"].as_str().expect("counters");
        let wanted: BTreeMap<String, u64> = serde_json::from_str(wanted).expect("counters");
        if grown == wanted {
            return Vec::new();
        }
        vec![format!("counters: expected {wanted:?}, got {grown:?}")]
    }

    /// Replace the holes `<+N>`, `<pad +N>`, `<client>`, `<peer>` and `<name>` by live values, and `<ttl N>` by a range.
    fn fill(&self, text: &str) -> String {
        let mut filled = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find('<') {
            let (before, hole) = rest.split_at(at);
            filled.push_str(before);
            let end = hole.find('>').unwrap_or(0);
            match self.live(hole.get(1..end).unwrap_or_default()) {
                Some(live) => {
                    filled.push_str(&live);
                    rest = &hole[end + 1..];
                }
                None => {
                    filled.push('<');
                    rest = &hole[1..];
                }
            }
        }
        filled + rest
    }

    fn live(&self, hole: &str) -> Option<String> {
        match hole {
            "client" => return Some(self.server.client.clone()),
            "peer" => return Some(self.server.peer.clone()),
            "name" => return Some(self.server.name.clone()),
            _ => {}
        }
        if let Some(recorded) = hole.strip_prefix("ttl ") {
            // Allow one second for rounding, and the time by which this replay is behind the recording.
            let recorded: i64 = recorded.parse().ok()?;
            let lag = self.started.elapsed().saturating_sub(self.slept);
            let least = recorded - 1 - lag.as_secs().cast_signed();
            return Some(format!("<ttl {least}..{}>", recorded + 1));
        }

        let index = |offset: &str| {
            let offset = offset
                .starts_with(['+', '-'])
                .then(|| offset.parse::<i64>().ok())??;
            self.base.checked_add_signed(offset)
        };
        match hole.strip_prefix("pad ") {
            Some(offset) => index(offset).map(|index| format!("{index:0>20}")),
            None => index(hole).map(|index| index.to_string()),
        }
    }
}

fn fetch(to: &str, line: &str) -> Option<crate::exchange::Answer> {
    let (method, target) = line.split_once(' ')?;
    let request = Request {
        method: method.to_owned(),
        ..Request::get(target)
    };
    let exchange = Exchange::start(to, request);
    exchange.wait(ANSWER_MAX);
    exchange.answer()
}

fn index(server: &Server) -> u64 {
    let answer = fetch(&server.client, "GET /v2/keys/").expect("an answer");
    answer
        .header("X-Etcd-Index")
        .and_then(|index| index.parse().ok())
        .expect("an index")
}

/// Current number of watchers.
fn watchers(server: &Server) -> u64 {
    let counters = counters(server, "/v2/stats/store");
    counters.get("watchers").copied().unwrap_or(0)
}

fn counters(server: &Server, path: &str) -> BTreeMap<String, u64> {
    let answer = fetch(&server.client, &format!("GET {path}")).expect("an answer");
    serde_json::from_str(&answer.body).expect("counters")
}

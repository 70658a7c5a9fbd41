//! Evaluates a site's variables as Ansible does: each variable, and each item of a list or a
//! mapping, is evaluated once, when a template first reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use minijinja::value::{Enumerator, Object, Value};
use minijinja::{Environment, Error};

use oxetcd_base::util::mutex::lock;
use oxetcd_base::util::user_file::excerpt;

use super::inputs::Site;
use super::language::{self, BACKENDS, Failure, Kind};
use super::{masked_run, masks};
use crate::engine::IN_VARIABLE;
use crate::engine::code::Names;
use crate::engine::rewrite::Prelude;
use crate::engine::{RenderError, backend, findings};
use crate::host::has_host_read;
use crate::site::{VarValue, is_reserved};
use crate::{ansible, trace};

type Evaluated = Result<Value, Failure>;

const TEMPLATE_PATH: &str = "template_path";

const ADDRESS: &str = "ansible_host";

const PATH_WARNING: &str = ": `template_path` is the template's file name in the site, which may differ from its `src` in Ansible; compare the file, and remove or set this variable";

/// The reader of the variables. Only a file may depend on secrets, backends and `host`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    File,
    /// A file for a plan, with a mask in place of each secret.
    MaskedFile,
    Setting,
    HostVars,
}

/// The evaluation of one file, or of one target's settings. A template may change a list or a
/// mapping, so files share no values.
pub(super) struct Session(Scope);

/// The variables of one target. It is the context of templates, and also an item of `hostvars`.
#[derive(Clone)]
struct Scope {
    site: Arc<Site>,
    target: Arc<str>,
    purpose: Purpose,
    memory: Arc<Mutex<Memory>>,
}

/// The state that the scopes of a session share.
#[derive(Default)]
struct Memory {
    variables: BTreeMap<(Purpose, Arc<str>, String), Arc<Memo>>,
    /// The name of the last variable that has failed.
    failed: Option<String>,
    /// The reason why the last undefined variable has no value.
    undefined: Option<String>,
    /// The last host in `hostvars` that has lacked a variable, and the name of that variable.
    lacking: Option<(Arc<str>, String)>,
    warnings: BTreeSet<String>,
    /// The file name of the template, unless the session evaluates settings.
    template_name: Option<String>,
}

/// The result of a variable or an item, once its evaluation has begun.
#[derive(Default)]
struct Memo(Mutex<Option<Evaluated>>);

/// The context of a template. Unlike an item, a variable can fail with the template's line.
struct Context {
    scope: Scope,
    /// The template's own copy of each variable that it has read. As in Ansible, its changes to a
    /// list or a mapping do not reach the templates in other variables.
    copies: Mutex<BTreeMap<String, Value>>,
}

impl Session {
    pub(super) fn new(site: &Arc<Site>, target: &str, purpose: Purpose) -> Self {
        findings::take();
        Self(Scope {
            site: Arc::clone(site),
            target: target.into(),
            purpose,
            memory: Arc::default(),
        })
    }

    /// Returns the text of a file, and the warnings.
    pub(super) fn render(
        &self,
        name: &str,
        text: &str,
        dest: &str,
    ) -> Result<(String, Vec<String>), RenderError> {
        let scope = &self.0;
        if !scope.site.vars.targets.contains_key(&*scope.target) {
            let reason = "the service has no variables for this host; apply the site again";
            return Err(Failure::new(reason).to_error(name));
        }

        let file_name = dest.rsplit('/').next().unwrap_or_default();
        lock(&scope.memory).template_name = Some(format!("{file_name}.j2"));

        let rendered = scope.run(None, text, Kind::File);
        let text = rendered
            .map_err(|failure| failure.to_error(name))?
            .to_string();

        let warnings = std::mem::take(&mut lock(&scope.memory).warnings).into_iter();
        Ok((
            text,
            warnings.map(|warning| format!("{name}{warning}")).collect(),
        ))
    }

    pub(super) fn evaluate(&self, value: &VarValue) -> Evaluated {
        self.0.convert(None, value)
    }

    pub(super) fn explain_undefined(&self, reason: &str) -> String {
        self.0.explain_undefined(reason)
    }

    /// Returns the variable that has caused the failure with this `reason`.
    pub(super) fn find_failed_variable(&self, reason: &str) -> Option<String> {
        let failed = lock(&self.0.memory).failed.clone();
        failed.filter(|name| reason.contains(&describe_variable(name)))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Break the reference cycles between the scopes and their unevaluated items.
        lock(&self.0.memory).variables.clear();
        trace::end();
    }
}

impl Scope {
    /// Returns the value of a variable, or `None` if nothing defines it.
    fn look_up(&self, name: &str) -> Option<Evaluated> {
        if is_reserved(name) {
            let memo = self.find_memo(name);
            return Some(self.remember(Some(name), &memo, || self.to_built_in(name)));
        }

        let vars = &self.site.vars;
        if self.purpose == Purpose::MaskedFile && vars.secrets.contains(name) {
            return Some(Ok(masks::mask_secret(name)));
        }

        let definition = if vars.secrets.contains(name) {
            match self.find_secret(name) {
                Ok(secret) => Some(secret),
                Err(failure) => return Some(Err(failure)),
            }
        } else if self.purpose == Purpose::HostVars {
            vars.find_in_inventory(&self.target, name)
        } else {
            vars.find(&self.target, name)
        };

        let is_file = matches!(self.purpose, Purpose::File | Purpose::MaskedFile);
        if definition.is_none() && name == TEMPLATE_PATH && is_file {
            return Some(Ok(Value::from(lock(&self.memory).template_name.clone()?)));
        }

        // Fail even before `default`, because Ansible would have had a value.
        if definition.is_none() && ansible::is_fact(name) {
            return Some(Err(Failure::new(self.explain_missing_fact(name))));
        }
        if definition.is_none() && self.purpose == Purpose::HostVars {
            lock(&self.memory).lacking = Some((Arc::clone(&self.target), name.to_owned()));
        }

        let definition = definition?;
        let memo = self.find_memo(name);
        Some(self.remember(Some(name), &memo, || self.convert(Some(name), definition)))
    }

    fn explain_missing_fact(&self, name: &str) -> String {
        let target = &self.target;
        let fact = excerpt(name);

        if name == ADDRESS && !target.starts_with('@') {
            format!(
                "the host {target} has no `{ADDRESS}`; give it an address in its group, \
                 as in `hosts: {{{target}: 10.0.0.1}}`"
            )
        } else if self.purpose == Purpose::HostVars {
            format!(
                "the host {target} has no `{fact}`, since a site has no facts; define it as a \
                 variable, or use `{ADDRESS}` for the host's address"
            )
        } else {
            format!(
                "`{fact}` is not supported, since a site has no facts; define it as a variable, \
                 or use `inventory_hostname` or `host.address`"
            )
        }
    }

    fn find_memo(&self, name: &str) -> Arc<Memo> {
        let key = (self.purpose, Arc::clone(&self.target), name.to_owned());
        Arc::clone(lock(&self.memory).variables.entry(key).or_default())
    }

    fn find_secret(&self, name: &str) -> Result<&VarValue, Failure> {
        self.require_file(&format!("the secret `{name}`"))?;
        self.site.secrets.get(name).ok_or_else(|| {
            Failure::new(format!(
                "the secret `{name}` has no usable value; supply it with `--secrets`"
            ))
        })
    }

    fn require_file(&self, input: &str) -> Result<(), Failure> {
        let reader = match self.purpose {
            Purpose::File | Purpose::MaskedFile => return Ok(()),
            Purpose::Setting => "a setting",
            Purpose::HostVars => "`hostvars`",
        };
        Err(Failure::new(format!(
            "{reader} cannot depend on {input}; use it directly in a template"
        )))
    }

    fn to_built_in(&self, name: &str) -> Evaluated {
        let vars = &self.site.vars;
        let value = match name {
            "group_names" => {
                let target = vars.targets.get(&*self.target);
                to_list(target.map_or(&[][..], |target| target.group_names.as_slice()))
            }
            "groups" => Value::from_pairs(
                vars.groups
                    .iter()
                    .map(|(group, hosts)| (group.as_str(), to_list(hosts))),
            ),
            "hostvars" => Value::from_pairs(vars.hosts.iter().map(|host| {
                let scope = Self {
                    target: host.as_str().into(),
                    purpose: Purpose::HostVars,
                    ..self.clone()
                };
                (host.as_str(), Value::from_object(scope))
            })),
            "inventory_hostname_short" => Value::from(to_short_name(self.find_host_name()?)),
            _ => Value::from(self.find_host_name()?),
        };
        Ok(ansible::to_mutable(&value))
    }

    fn find_host_name(&self) -> Result<&str, Failure> {
        if !self.target.starts_with('@') {
            return Ok(&self.target);
        }

        self.require_file("the name of a host in a group by `role`")?;
        let host = &self.site.host;
        let name = host.name.as_deref();
        name.ok_or_else(|| Failure::new(format!("the host's name is not known: {}", host.failure)))
    }

    /// Returns the result in `memo`, which `compute` gives at the first call. `variable` is `None`
    /// for a part of a setting.
    fn remember(
        &self,
        variable: Option<&str>,
        memo: &Memo,
        compute: impl FnOnce() -> Evaluated,
    ) -> Evaluated {
        let known = lock(&memo.0).clone();
        let result = known.unwrap_or_else(|| {
            // Only a cycle reads this result before the evaluation has replaced it.
            *lock(&memo.0) = Some(Err(Failure::new("it refers to itself; use another name")));
            let result = compute();
            *lock(&memo.0) = Some(result.clone());
            result
        });

        let (Err(failure), Some(variable)) = (&result, variable) else {
            return result;
        };
        let reason = format!("{}: {}", describe_variable(variable), failure.reason);

        let mut memory = lock(&self.memory);
        memory.failed = Some(variable.to_owned());
        if failure.is_undefined {
            memory.undefined = Some(reason);
            return Ok(Value::UNDEFINED);
        }
        Err(Failure::new(reason))
    }

    fn convert(&self, variable: Option<&str>, value: &VarValue) -> Evaluated {
        let damaged = || Failure::new("a number is damaged; apply the site again");
        Ok(match value {
            VarValue::Null => Value::from(()),
            VarValue::Bool(flag) => Value::from(*flag),
            VarValue::Integer(digits) => {
                let number = digits.parse::<i128>().map_err(|_| damaged())?;
                i64::try_from(number).map_or(Value::from(number), Value::from)
            }
            VarValue::Float(digits) => Value::from(digits.parse::<f64>().map_err(|_| damaged())?),
            VarValue::Text(text) => Value::from(text.as_str()),
            VarValue::Date(date) => Value::from_object(ansible::Date(date.clone())),
            VarValue::Template(text) => self.run(variable, text, Kind::Value)?,
            VarValue::Unusable(reason) => return Err(Failure::new(format!("a value {reason}"))),
            VarValue::List(items) => {
                let items = items.iter().map(|item| self.convert_item(variable, item));
                ansible::to_mutable(&Value::from(items.collect::<Result<Vec<_>, _>>()?))
            }
            VarValue::Map(pairs) => {
                let mut converted = Vec::new();
                for (key, item) in pairs {
                    converted.push((
                        self.convert(variable, key)?,
                        self.convert_item(variable, item)?,
                    ));
                }
                ansible::to_mutable(&Value::from_pairs(converted))
            }
        })
    }

    /// Converts an item, but defers one that may fail or refer to its own collection.
    fn convert_item(&self, variable: Option<&str>, item: &VarValue) -> Evaluated {
        if !matches!(item, VarValue::Template(_) | VarValue::Unusable(_)) {
            return self.convert(variable, item);
        }

        let scope = self.clone();
        let variable = variable.map(str::to_owned);
        let item = item.clone();
        let memo = Memo::default();
        Ok(ansible::defer(move || {
            let variable = variable.as_deref();
            to_item(scope.remember(variable, &memo, || scope.convert(variable, &item)))
        }))
    }

    fn run(&self, variable: Option<&str>, text: &str, kind: Kind) -> Evaluated {
        let source = language::prepare(text, kind)?;
        let (program, services) = language::compile(&source, kind)?;

        let mut warnings = Vec::from_iter(source.warnings.iter().map(String::as_str));
        let reads_path = program.names.read.contains(TEMPLATE_PATH)
            && self.site.vars.find(&self.target, TEMPLATE_PATH).is_none();
        if reads_path {
            warnings.push(PATH_WARNING);
        }
        for warning in warnings {
            let place = variable.map(|name| format!(": {}", describe_variable(name)));
            lock(&self.memory)
                .warnings
                .insert(place.unwrap_or_default() + warning);
        }

        let mut engine = self.build_engine(text, &program.names);
        if kind == Kind::Value {
            ansible::keep_result_type(&mut engine);
        }
        if !services.is_empty() {
            let scope = self.clone();
            engine.add_function(BACKENDS, move |service: &str| {
                scope.list_backends(service).map_err(to_engine_error)
            });
        }

        let mut prelude: Option<Prelude> = None;
        if self.purpose == Purpose::MaskedFile {
            masked_run::add(&mut engine);
            prelude = Some(masked_run::intercept);
        }

        let context = Value::from_object(Context {
            scope: self.clone(),
            copies: Mutex::default(),
        });
        language::run(&program, &engine, context, prelude).map_err(|mut failure| {
            if failure.is_undefined {
                failure.reason = self.explain_undefined(&failure.reason);
            }
            failure
        })
    }

    fn build_engine(&self, text: &str, names: &Names<'_>) -> Environment<'static> {
        let mut engine = language::build_engine(names);
        engine.set_fuel(self.site.fuel);
        if !self.site.unresolved.is_empty() {
            backend::add(&mut engine, self.site.unresolved.clone());
        }

        if names.read.contains("host") && has_host_read(text) {
            let host = self
                .require_file("`host`")
                .map(|()| self.site.host.to_value());
            engine.add_global("host", to_variable(host));
        }
        engine
    }

    fn list_backends(&self, service: &str) -> Evaluated {
        self.require_file("`backends`")?;
        let Some(backends) = self.site.backends.get(service) else {
            return Err(Failure::new("the instances for `backends` are not known"));
        };

        let mut sorted = Vec::from_iter(backends);
        sorted.sort();
        let items = sorted.into_iter().map(|backend| {
            Value::from_pairs([
                ("name", backend.name.as_str()),
                ("endpoint", backend.endpoint.as_str()),
            ])
        });
        Ok(ansible::to_mutable(&Value::from(Vec::from_iter(items))))
    }

    /// Adds to `reason` why the last undefined variable has no value.
    fn explain_undefined(&self, reason: &str) -> String {
        let mut memory = lock(&self.memory);
        if let Some(cause) = memory.undefined.take() {
            return format!("{reason}; {cause}");
        }

        // An earlier expression may have had a default for the variable, so the failed one must be related.
        let mut words = reason.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        match memory.lacking.take() {
            Some((host, name)) if words.any(|word| word == name || word == "hostvars") => {
                format!("{reason}; the host {host} has no variable `{name}`")
            }
            Some(_) | None => reason.to_owned(),
        }
    }
}

/// Shows no values, which may be secret.
impl fmt::Debug for Scope {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "the variables of {}", self.target)
    }
}

impl Object for Scope {
    fn get_value(self: &Arc<Self>, name: &Value) -> Option<Value> {
        self.look_up(name.as_str()?).map(to_item)
    }

    fn is_true(self: &Arc<Self>) -> bool {
        true
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        findings::update(|findings| findings.has_listed_host_vars = true);

        let mut names = BTreeSet::from([
            "group_names",
            "groups",
            "inventory_hostname",
            "inventory_hostname_short",
        ]);
        for layer in self.site.vars.list_layers(&self.target) {
            names.extend(layer.keys().map(String::as_str));
        }
        Enumerator::Values(names.into_iter().map(Value::from).collect())
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.scope, out)
    }
}

impl Object for Context {
    fn get_value(self: &Arc<Self>, name: &Value) -> Option<Value> {
        let name = name.as_str()?;
        let value = to_variable(self.scope.look_up(name)?);

        let mut copies = lock(&self.copies);
        let copy = copies
            .entry(name.to_owned())
            .or_insert_with(|| ansible::copy_deeply(&value));
        Some(copy.clone())
    }
}

fn to_list(names: &[String]) -> Value {
    names
        .iter()
        .map(|name| Value::from(name.as_str()))
        .collect()
}

/// Returns a host's name without its domain. An IP address has no domain.
fn to_short_name(name: &str) -> &str {
    if name.parse::<IpAddr>().is_ok() {
        return name;
    }
    name.split('.').next().unwrap_or_default()
}

/// Turns a failure into a value that fails the template when it is looked up.
fn to_variable(result: Evaluated) -> Value {
    result.unwrap_or_else(|failure| Value::from(to_engine_error(failure)))
}

/// Records a failure, so that the template fails even if a filter ignores the item.
fn to_item(result: Evaluated) -> Value {
    result.unwrap_or_else(|failure| {
        findings::update(|findings| {
            findings.unusable.get_or_insert(failure.reason);
        });
        Value::UNDEFINED
    })
}

fn to_engine_error(failure: Failure) -> Error {
    findings::explained(failure.reason)
}

fn describe_variable(name: &str) -> String {
    format!("{IN_VARIABLE}{}`", excerpt(name))
}

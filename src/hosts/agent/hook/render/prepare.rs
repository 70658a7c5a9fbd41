//! Renders all templates of a hook from one snapshot of the keys, and computes the digests that
//! identify the result.

use std::sync::Arc;

use tokio::task::{JoinError, spawn_blocking};

use oxetcd_base::access::site_layout::secrets_prefix;
use oxetcd_base::util::digest::digest;
use oxetcd_client::{Client, RecordError};
use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_fleet::masking::Secrets;
use oxetcd_fleet::rollout::Gap;
use oxetcd_hookfile::copies::list_wanted;
use oxetcd_hookfile::render::{ClaimError, PrepareError};
use oxetcd_hookfile::wanted::Rendered;
use oxetcd_template::engine::SkippedKeys;
use oxetcd_template::host::has_host_read;
use oxetcd_template::sandbox::{self, Job, Rendering};
use oxetcd_template::usage::KeyUsage;
use oxetcd_template::watched::tree::Tree;

use super::migrate::refuse_other_result;
use crate::hook::keys::instances::to_backends;
use crate::hook::output::Signature;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::balancer_release;
use crate::hook::record::origin::find_hold;
use crate::hook::record::owned::Removals;
use crate::hook::record::release::Basis;
use crate::hook::record::state_file::RenderRecord;
use crate::hook::status::Hold;

/// The result of rendering a hook from one snapshot of its keys.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    /// The store index at which the keys were read.
    pub(crate) index: u64,
    /// The digest of the watched keys. Empty for a hook with templates, which compares its rendered
    /// files instead.
    pub(crate) tree: String,
    /// The digest by which a rollout identifies these keys; empty for a hook without turns.
    pub(crate) state: String,
    /// Whether the hook's first watched key is missing from the store.
    pub(crate) is_missing: bool,
    /// Whether the snapshot may be incomplete, because the hook lacks read permission for some keys.
    pub(crate) is_partial: bool,
    /// The part of the watched keys that the hook lacks permission to read or watch, if any.
    pub(crate) gap: Option<Gap>,
    /// The reason why the hook must not apply this snapshot. Set if the cluster has been replaced,
    /// and some of the hook's keys are missing from the new cluster.
    pub(crate) hold: Option<Hold>,
    /// Whether the hook's definition, which is stored in a key, differs from the definition that is
    /// running.
    pub(crate) is_outdated: bool,
    pub(crate) files: Result<Vec<Rendered>, Arc<PrepareError>>,
    /// The keys that each template has used.
    pub(crate) usages: Arc<[KeyUsage]>,
    pub(crate) removals: Removals,
    /// The templates' warnings. They never quote a key's value, which may be secret.
    pub(crate) warnings: Vec<String>,
    /// The keys whose values the template test `backend` has rejected.
    pub(crate) skipped_keys: SkippedKeys,
    /// The digest of the rendered files, or of the error if rendering failed. For a hook without
    /// templates, it is the digest of the keys.
    pub(crate) digest: String,
    /// The metadata of the hook's output and source files, for detecting later edits. It is taken
    /// before the templates are read, so that an edit during rendering is detected too.
    pub(crate) signature: Signature,
    /// The result of checking the hook file and its templates for edits. Set only for a hook with
    /// `rollout`.
    pub(crate) sources: SourceCheck,
    /// The release and the facts of the files. Set only for a hook that rolls back or takes turns.
    pub(crate) basis: Option<Arc<Basis>>,
    /// The secrets that are masked in the output of the hook's commands.
    pub(crate) secrets: Arc<Secrets>,
}

/// The result of rereading a hook's file and keys. `etcdctl rollout wait` requests this, to confirm
/// that the host is up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceCheck {
    /// The digest of the hook's settings and template files.
    pub(crate) digest: String,
    /// The sequence number of the last request from `etcdctl rollout wait` for which this hook
    /// confirmed that it is up to date.
    pub(crate) confirmed: u64,
    /// Whether the hook file on disk differs from the running version. Checked only when `etcdctl
    /// rollout wait` asks the hook to confirm that it is up to date.
    pub(crate) is_outdated: bool,
}

impl SourceCheck {
    /// Hashes the hook's settings and templates. Also checks that the hook file on disk matches the
    /// running hook, if `etcdctl rollout wait` has requested that check.
    ///
    /// Requests are numbered. `probe` is the latest request, and `confirmed` is the last request
    /// whose check passed.
    pub(crate) fn run(plan: &StatePlan, probe: u64, confirmed: u64) -> Self {
        // Use a constant digest if the hook's definition is stored in a key. Edits to that
        // definition are already detected as key changes.
        if plan.hook.source.is_some() {
            return Self {
                digest: digest([SOURCE_NAME.as_bytes()]),
                confirmed: probe,
                is_outdated: false,
            };
        }

        let templates = plan.to_templates();
        let mut texts = vec![plan.hook.to_identity()];
        texts.extend(
            templates
                .read_each(None)
                .flatten()
                .map(|template| template.text),
        );

        // If `etcdctl rollout wait` has asked whether the hook is up to date, compare the hook file
        // on disk with the running definition. Leave the request unconfirmed if they differ.
        let is_outdated = probe != confirmed && !plan.is_file_current();
        Self {
            digest: digest(texts.iter().map(String::as_bytes)),
            confirmed: if is_outdated { confirmed } else { probe },
            is_outdated,
        }
    }
}

impl Prepared {
    /// Builds the result of a rendering. This blocks, because it reads the disk and may hash all keys.
    fn new(
        plan: &StatePlan,
        tree: &Tree,
        signature: Signature,
        mut rendering: Result<Rendering, PrepareError>,
    ) -> Self {
        let warnings = match &rendering {
            Ok(rendering) => rendering.warnings.clone(),
            Err(error) => error.warnings().to_vec(),
        };
        let skipped_keys = rendering
            .as_ref()
            .map(|rendering| rendering.skipped_keys.clone())
            .unwrap_or_default();
        let usages = rendering
            .as_mut()
            .map(|rendering| std::mem::take(&mut rendering.usages))
            .unwrap_or_default();
        let files = rendering.and_then(|rendering| {
            list_wanted(&plan.hook, tree, rendering.texts, &plan.list_owners())
                .map_err(PrepareError::Copy)
        });

        let tree_digest = if plan.has_templates() {
            String::new()
        } else {
            plan.digest_values(tree)
        };
        let mut basis = None;
        if plan.keeps_releases() {
            basis = Some(Arc::new(Basis::capture(plan, tree)));
        }

        let release = basis.as_ref().map(|basis| &*basis.release);
        let digest = match (&files, release.and_then(balancer_release::to_digest)) {
            // A change of the instances is no edit, so a balancer's release identifies its version.
            (_, Some(digest)) => digest,
            (Ok(_), None) if !plan.has_templates() => tree_digest.clone(),
            (Ok(files), None) => digest_paths(plan, files),
            (Err(error), None) => digest([error.to_string().as_bytes()]),
        };

        let state = match &basis {
            _ if plan.at_once.is_none() => String::new(),
            Some(basis) if plan.refreshes() || basis.digests.expiring.is_empty() => {
                basis.digests.permanent.clone()
            }
            Some(_) | None => plan.to_state(tree),
        };

        Self {
            index: tree.index,
            tree: tree_digest,
            is_outdated: plan.is_outdated_in(tree),
            state,
            is_missing: tree.parts()[0].is_missing(),
            is_partial: tree.is_partial,
            gap: tree.find_gap(),
            hold: find_hold(plan, tree, files.as_deref().ok(), &[]),
            usages: usages.into(),
            files: files.map_err(Arc::new),
            removals: Removals::from_tree(tree),
            warnings,
            skipped_keys,
            digest,
            signature,
            sources: SourceCheck::default(),
            basis,
            secrets: Arc::new(collect_secrets(plan, tree)),
        }
    }
}

fn collect_secrets(plan: &StatePlan, tree: &Tree) -> Secrets {
    let mut secrets = Secrets::default();
    if let Some(site) = &plan.hook.site {
        for node in tree.below(&secrets_prefix(&site.name, &plan.name)) {
            secrets.add_stored(node.bytes().unwrap_or_default());
        }
    }
    secrets
}

/// Renders the hook's templates with the keys in `tree`. Dropping the future cancels the rendering.
///
/// The caller must first try to lock the output files, and pass the result as `claimed`. If locking
/// failed, nothing is rendered. A locking or rendering error is returned in [`Prepared::files`].
pub(crate) async fn prepare(
    plan: Arc<StatePlan>,
    tree: Arc<Tree>,
    claimed: Result<(), ClaimError>,
) -> Prepared {
    try_prepare(&plan, &tree, claimed)
        .await
        .unwrap_or_else(|panic| {
            let lost = PrepareError::Lost(panic.to_string());
            Prepared::new(&plan, &tree, Signature::new(), Err(lost))
        })
}

async fn try_prepare(
    plan: &Arc<StatePlan>,
    tree: &Arc<Tree>,
    claimed: Result<(), ClaimError>,
) -> Result<Prepared, JoinError> {
    let (signature, job) = run_off_thread(plan, tree, |plan, tree| {
        let signature = plan.signature();
        let mut job = plan.to_templates().to_job(tree, plan.host.facts());
        if let Ok(Job {
            site: Some(site), ..
        }) = &mut job
            && !plan.hook.backends().is_empty()
        {
            site.backends = to_backends(&RenderRecord::peek(&plan.state).site.backends);
        }
        (signature, job)
    })
    .await?;

    let rendering = match claimed.map_err(PrepareError::from).and(job) {
        Ok(job) => run_job(plan, job, tree).await,
        Err(error) => Err(error),
    };

    run_off_thread(plan, tree, |plan, tree| {
        Prepared::new(plan, tree, signature, rendering)
    })
    .await
}

/// Renders templates in the sandbox process.
async fn run_job(
    plan: &StatePlan,
    mut job: Job,
    tree: &Arc<Tree>,
) -> Result<Rendering, PrepareError> {
    let mut rendering = sandbox::run(job.clone(), tree).await?;

    // Render again without the backends whose names do not resolve. The template may then test
    // further names, such as that of a fallback.
    let mut names = rendering.host_names.clone();
    loop {
        let unresolved = plan.resolver.find_unresolved(&names).await;
        if unresolved == job.unresolved {
            break;
        }

        job.unresolved = unresolved;
        rendering = sandbox::run(job.clone(), tree).await?;
        if rendering.host_names.is_subset(&names) {
            break;
        }
        names.append(&mut rendering.host_names);
    }

    Box::pin(refuse_other_result(plan, job, tree, &rendering)).await?;
    Ok(rendering)
}

/// Runs `work` on a blocking thread, so that a slow disk or a large number of keys does not delay
/// the other hooks.
async fn run_off_thread<T: Send + 'static>(
    plan: &Arc<StatePlan>,
    tree: &Arc<Tree>,
    work: impl FnOnce(&StatePlan, &Tree) -> T + Send + 'static,
) -> Result<T, JoinError> {
    let plan = Arc::clone(plan);
    let tree = Arc::clone(tree);
    spawn_blocking(move || work(&plan, &tree)).await
}

/// Returns the digest of a hook's paths. For templates alone, it covers only their contents.
fn digest_paths(plan: &StatePlan, paths: &[Rendered]) -> String {
    if plan.hook.paths.is_empty() {
        return digest(paths.iter().map(|path| path.content.as_bytes()));
    }

    let describe =
        |path: &Rendered| format!("{} {}", path.content.to_digest(), path.dest.display());
    let lines = Vec::from_iter(paths.iter().map(describe));
    digest(lines.iter().map(String::as_bytes))
}

/// Fetches the host's name and address from its daemon, if `vars` or a template needs them. Fails
/// only if the daemon is unavailable and no earlier fetch has succeeded.
pub(crate) async fn look_up_host(
    plan: &StatePlan,
    tree: &Tree,
    client: &Client,
) -> Result<(), RecordError> {
    let has_host_vars = plan.vars().iter().any(|key| key.is_per_host());
    let reads_host = plan
        .to_templates()
        .read_each(Some(tree))
        .flatten()
        .any(|template| has_host_read(&template.text));

    if has_host_vars || reads_host || plan.is_service() {
        plan.host.refresh(client).await?;
    }
    Ok(())
}

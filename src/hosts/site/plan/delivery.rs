//! Checks that the secrets in a host's files reach their programs as they are, and reach nobody else.
//!
//! These checks read the files with their real secrets, so a message has nothing of a file's text.

use std::path::Path;

use oxetcd_hookfile::wanted::Content;
use oxetcd_template::source::list_tags;

use super::rendering::{HostRendering, PathState, Probe, Renderer};
use super::version::Fault;
use crate::content::{Alteration, HostFile, Reader, Readers, TagSyntax, UnitKind};
use crate::diagnostic::find_line;
use crate::supplied::Misreading;
use crate::{Check, content};

struct Delivery<'a> {
    renderer: &'a Renderer<'a>,
    rendering: &'a HostRendering<'a>,
    /// The text files with their real secrets, as far as those are known.
    files: &'a [HostFile<'a>],
}

/// Returns the faults of a rendering. `misreadings` are those that count only if a file prints them.
/// `readers` are those of all services on the host.
pub(super) fn check(
    renderer: &Renderer<'_>,
    rendering: &HostRendering<'_>,
    misreadings: &[&Misreading],
    readers: Option<&Readers>,
) -> Vec<Fault> {
    if !rendering.paths.values().any(|path| path.has_secret) {
        return Vec::new();
    }

    let files = list_files(rendering);
    let delivery = Delivery {
        renderer,
        rendering,
        files: &files,
    };

    let mut faults = delivery.check_units();
    faults.extend(delivery.check_environment_files(readers));
    for misreading in misreadings {
        faults.extend(delivery.find_printed(misreading));
    }
    faults
}

/// Lists the text files with their real secrets.
pub(super) fn list_files<'r>(rendering: &'r HostRendering<'_>) -> Vec<HostFile<'r>> {
    Vec::from_iter(rendering.paths.iter().filter_map(|(dest, path)| {
        Some(HostFile {
            dest: dest.to_str()?,
            text: str::from_utf8(path.rendered.content.as_bytes()).ok()?,
            is_executable: false,
            is_utf8: true,
        })
    }))
}

impl Delivery<'_> {
    /// Refuses a unit whose settings change with the text of a secret.
    fn check_units(&self) -> Vec<Fault> {
        let units = self.list_with_secret(|file| UnitKind::of(file.dest, file.text));
        let mut faults = Vec::new();

        for ((file, kind), texts) in units.iter().zip(self.probe(Probe::Disguised, &units)) {
            let line = match texts {
                (Some(real), Some(disguised)) => kind.find_public_difference(&real, &disguised),
                // The template takes the secret apart.
                (Some(_), None) => Some(1),
                // The template fails with a placeholder, so only `apply` can tell.
                (None, _) => None,
            };

            if let Some(line) = line {
                let message = "every user can read a unit's settings with `systemctl show`, whatever the file's mode; \
                     put the secret into a file of its own, and name that in EnvironmentFile= or LoadCredential=";
                faults.extend(self.trace(file, line, Check::SecretInUnit, message));
            }
        }
        faults
    }

    fn check_environment_files(&self, foreign: Option<&Readers>) -> Vec<Fault> {
        let mut readers = Readers::new(self.files);
        if let Some(foreign) = foreign {
            readers.add_foreign(foreign);
        }

        let files = self
            .list_with_secret(|file| readers.find(file.dest).or_else(|| self.guess_reader(file)));
        let mut faults = Vec::new();

        for ((file, reader), (real, marked)) in files.iter().zip(self.probe(Probe::Marked, &files))
        {
            let (check, subject) = match reader {
                Reader::Systemd => (Check::AlteredEnvironmentSecret, "systemd"),
                Reader::Podman => (Check::AlteredEnvironmentSecret, "Podman"),
                Reader::Guessed if content::is_package_environment(file.dest) => {
                    (Check::AlteredEnvironmentSecret, "systemd or a shell")
                }
                Reader::Guessed => (
                    Check::DoubtfulEnvironmentSecret,
                    "if systemd reads this file, it",
                ),
            };
            let alteration = real.as_deref().zip(marked).and_then(|(real, marked)| {
                self.renderer
                    .marks()?
                    .find_alteration(*reader, &marked, real)
            });

            if *reader != Reader::Podman && content::is_unusable(file.text) {
                let message = format!(
                    "{subject} would not start the unit, because a value has a NUL or a Unicode noncharacter, or exceeds 128 KiB; \
                     put that secret into a file of its own, and name the file in LoadCredential="
                );
                faults.extend(self.trace(file, 1, check, &message));
            } else if let Some(found) = alteration {
                let remedy = found.remedy.replace("SECRET", found.origin);
                let message = format!(
                    "{subject} would alter the secret {}: {remedy}",
                    found.origin
                );
                let line = find_line(file.text, |line| line.starts_with(&found.line_start));
                faults.extend(self.trace(file, line, check, &message));
            } else if *reader != Reader::Podman
                && let Some(line) = self.find_lossy_line(file)
            {
                let message = format!(
                    "{subject} would drop a backslash or a line from a value that has a secret; \
                     apply `quote` to the whole value, as the last filter"
                );
                faults.extend(self.trace(file, line, check, &message));
            } else if let Some(real) = &real
                && let Some((found, syntax)) = self.find_altered_output(file, *reader, real)
            {
                // The template may have written the lost characters on purpose.
                let check = if syntax.is_handwritten {
                    Check::DoubtfulEnvironmentSecret
                } else {
                    check
                };
                let remedy = found.remedy.replace("SECRET", "VALUE");
                let message =
                    format!("{subject} would alter a value that comes from a secret: {remedy}");
                let line = find_line(file.text, |line| line.starts_with(&found.line_start));
                faults.extend(self.trace(file, line, check, &message));
            }
        }
        faults
    }

    /// Guesses the reader of a file that no unit of the site names.
    fn guess_reader(&self, file: &HostFile<'_>) -> Option<Reader> {
        let (_, source) = self.renderer.service.find_source(file.dest)?;
        let template = String::from_utf8_lossy(source);
        content::may_be_environment_file(file.dest, &template, self.files)
            .then_some(Reader::Guessed)
    }

    /// Returns a tag whose output comes from a secret and would be altered, preferring one where that is certain.
    fn find_altered_output(
        &self,
        file: &HostFile<'_>,
        reader: Reader,
        real: &str,
    ) -> Option<(Alteration<'_>, TagSyntax)> {
        let (key, source) = self.renderer.service.find_source(file.dest)?;
        let template = str::from_utf8(source).ok()?;
        let secrets = self.renderer.marks()?;

        let trace = |tag: &str| self.renderer.trace_tag(key, template, tag);
        let has_encoder = |tag: &str| {
            TagSyntax::new(list_tags(tag), &[]).has_encoder
                || trace(tag).is_some_and(|syntax| syntax.has_encoder)
        };
        let list = |probe: Probe, real: Option<&str>| {
            let mut texts =
                self.renderer
                    .probe(probe, self.rendering, &[file.dest], content::mark_tags);
            let marked = texts.pop().flatten().unwrap_or_default();
            content::list_altered_outputs(reader, template, &marked, real, secrets, &has_encoder)
        };

        let mut altered = list(Probe::Real, Some(real));
        if altered.is_empty() {
            return None;
        }

        // Discount what is also altered with harmless secrets, because no secret has caused that.
        for public in list(Probe::Disguised, None) {
            altered.retain(|found| {
                found.origin != public.origin || found.line_start != public.line_start
            });
        }

        let traced = altered
            .into_iter()
            .filter_map(|found| trace(found.origin).map(|syntax| (found, syntax)));
        traced.min_by_key(|(_, syntax)| syntax.is_handwritten)
    }

    /// Returns a line in which systemd loses text because of a secret. It needs no marks, so it also covers a tag that prints whole lines.
    fn find_lossy_line(&self, file: &HostFile<'_>) -> Option<usize> {
        let (_, source) = self.renderer.service.find_source(file.dest)?;
        let source = String::from_utf8_lossy(source);
        let is_literal = |line: &str| source.lines().any(|literal| literal.trim() == line);

        // Discount what is also lost with placeholders, because no secret has caused that.
        let content = self.find_path(file).public.as_ref();
        let public = String::from_utf8_lossy(content.map(Content::as_bytes).unwrap_or_default());
        let mut public_lines = content::list_lossy_lines(&public);
        public_lines.retain(|line| !is_literal(line));

        let mut lines = content::list_lossy_lines(file.text);
        lines.retain(|line| !is_literal(line));
        if lines.len() <= public_lines.len() {
            return None;
        }

        let lossy = lines.iter().find(|line| !public_lines.contains(*line))?;
        Some(find_line(file.text, |line| line.trim() == *lossy))
    }

    /// Refuses the first file that has the printed form of a misread value, and has it from the secret.
    fn find_printed(&self, misreading: &Misreading) -> Option<Fault> {
        let printed = misreading.printed.as_deref()?;
        let forms = [
            printed.to_owned(),
            printed.replace('\'', content::QUOTED_APOSTROPHE),
        ];
        let count = |text: &str| -> usize {
            forms
                .iter()
                .map(|form| text.matches(form.as_str()).count())
                .sum()
        };

        let file = self.files.iter().find(|file| {
            let Some((key, source)) = self.renderer.service.find_source(file.dest) else {
                return false;
            };
            if !self.renderer.has_use(key, &misreading.secret) {
                return false;
            }
            let public = self
                .find_path(file)
                .public
                .as_ref()
                .map_or(&**source, Content::as_bytes);
            count(file.text) > count(&String::from_utf8_lossy(public))
        })?;

        let line = find_line(file.text, |line| count(line) > 0);
        self.trace(file, line, Check::AlteredSecret, &misreading.describe())
    }

    /// Lists the files that use a secret and that `classify` recognizes, each with its class.
    fn list_with_secret<T>(
        &self,
        classify: impl Fn(&HostFile<'_>) -> Option<T>,
    ) -> Vec<(&HostFile<'_>, T)> {
        let files = self
            .files
            .iter()
            .filter(|file| self.find_path(file).has_secret);
        files
            .filter_map(|file| Some((file, classify(file)?)))
            .collect()
    }

    /// Renders each file with the real secrets, and with `probe`.
    fn probe<T>(
        &self,
        probe: Probe,
        files: &[(&HostFile<'_>, T)],
    ) -> Vec<(Option<String>, Option<String>)> {
        let dests = Vec::from_iter(files.iter().map(|(file, _)| file.dest));
        let [real, probed] = [Probe::Real, probe].map(|probe| {
            self.renderer
                .probe(probe, self.rendering, &dests, str::to_owned)
        });
        real.into_iter().zip(probed).collect()
    }

    fn find_path(&self, file: &HostFile<'_>) -> &PathState {
        &self.rendering.paths[Path::new(file.dest)]
    }

    fn trace(
        &self,
        file: &HostFile<'_>,
        line: usize,
        check: Check,
        message: &str,
    ) -> Option<Fault> {
        self.renderer
            .service
            .trace(&file.report(check, line, message))
    }
}

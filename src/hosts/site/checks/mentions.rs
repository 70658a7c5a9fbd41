//! Counts how often a site mentions a name or a path. Checks take a mention as a sign that the name is deliberate.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use crate::diagnostic::spelling::{count_mentions, is_mention_at, is_name_letter};
use crate::load::sources::Sources;

/// The texts of a site. The first question builds an index, so that no question searches all of them.
pub(crate) struct Mentions<'a> {
    sources: &'a Sources,
    index: OnceCell<Index>,
}

struct Index {
    /// All texts, each followed by a NUL.
    text: String,
    /// The offsets of each word in `text`.
    offsets: BTreeMap<String, Vec<usize>>,
}

impl<'a> Mentions<'a> {
    pub(crate) fn new(sources: &'a Sources) -> Self {
        Self {
            sources,
            index: OnceCell::new(),
        }
    }

    /// Counts the occurrences of `name` that are not part of a longer name.
    pub(crate) fn count(&self, name: &str) -> usize {
        let index = self
            .index
            .get_or_init(|| Index::new(self.sources.list_texts()));
        index.count(name)
    }
}

impl Index {
    fn new(texts: impl Iterator<Item = String>) -> Self {
        let text: String = texts.map(|text| text + "\0").collect();

        let mut offsets: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (offset, word) in list_words(&text) {
            offsets.entry(word).or_default().push(offset);
        }

        let offsets = offsets
            .into_iter()
            .map(|(word, offsets)| (word.to_owned(), offsets))
            .collect();
        Self { text, offsets }
    }

    fn count(&self, name: &str) -> usize {
        // Each mention has all words of the name, so only the places of the rarest word need a comparison.
        let places = list_words(name).map(|(lead, word)| {
            let offsets = self.offsets.get(word).map_or(&[][..], Vec::as_slice);
            (lead, offsets)
        });
        let Some((lead, offsets)) = places.min_by_key(|(_, offsets)| offsets.len()) else {
            return count_mentions(&self.text, name);
        };

        let starts = offsets.iter().filter_map(|offset| offset.checked_sub(lead));
        starts
            .filter(|start| is_mention_at(&self.text, *start, name))
            .count()
    }
}

/// Lists the words of a text with their offsets.
fn list_words(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let start = end + text[end..].find(is_name_letter)?;
        let rest = &text[start..];
        let word = rest.split(|letter| !is_name_letter(letter)).next()?;
        end = start + word.len();
        Some((start, word))
    })
}

#[cfg(test)]
mod tests {
    use super::Index;

    #[test]
    fn only_whole_mentions_count() {
        let texts = [
            "port: 80 # port, not ports, my-port or äport",
            "app {{ port | default(1) }} →/etc/app.conf /srv/etc/app.conf conf.d/* /etc/",
            "app.conf",
        ];
        let index = Index::new(texts.into_iter().map(String::from));

        for (name, expected) in [
            ("port", 3),
            ("äport", 1),
            ("por", 0),
            ("port | default", 1),
            ("port | d", 0),
            ("/etc/app.conf", 1),
            ("app.conf", 3),
            ("conf.d/*", 1),
            ("//port", 0),
            ("./etc", 0),
            ("{{", 1),
        ] {
            assert_eq!(index.count(name), expected, "{name}");
        }
    }
}

//! The secrets that a member or a standby with managed TLS uses.
//!
//! The daemon cannot write its secret file, which belongs to root. So it keeps the secrets that `site replace-secret` sends
//! in its data directory, and a replaced secret in the file stands for those. A dropped secret is never used, wherever it is.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tracing::{error, info};

use oxetcd_base::cluster::join_token::ShortId;
use oxetcd_base::cluster::secret::{SECRETS_MAX, Secret};
use oxetcd_base::util::mutex::lock;
use oxetcd_replication::wal::{RealDisk, StorageError, random_bytes};
use oxetcd_system::net::managed::{Ca, MemberTls};
use oxetcd_system::net::tls;

use super::Secrets;

/// The format version of the file in the data directory.
const FORMAT: u64 = 1;

/// The keyring of a member, and the disk on which it is saved.
#[derive(Clone)]
pub struct MemberKeyring {
    pub keyring: Arc<Keyring>,
    pub disk: RealDisk,
}

/// The secrets of this host, for its certificates and its join proofs.
pub struct Keyring {
    pub(crate) tls: Arc<MemberTls>,
    secrets: Secrets,
    state: Mutex<State>,
}

#[derive(Clone)]
struct State {
    /// The secrets in the secret file.
    configured: Vec<Entry>,
    stored: Stored,
}

/// The content of the file in the data directory.
#[derive(Clone, Default, PartialEq)]
struct Stored {
    /// The secrets as of the last one that this host was sent, including dropped ones.
    received: Vec<Entry>,
    /// The CAs of the secrets that were in use when a newer one was sent.
    replaced: BTreeSet<ShortId>,
    /// A copy of the cluster's record, which must apply before the log has been read.
    dropped: BTreeSet<ShortId>,
}

/// A secret, with the id of its CA.
#[derive(Clone, PartialEq)]
struct Entry {
    secret: Secret,
    ca: ShortId,
}

#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    #[error(
        "the file secrets in {0} is damaged, or of a later release: remove it, and give this host the current secret"
    )]
    Damaged(String),
    #[error("the secret was dropped, and never works again: use the current one")]
    Dropped,
    #[error("a member can have only {SECRETS_MAX} secrets: remove some from its secret file")]
    TooMany,
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Tls(#[from] tls::Error),
}

impl Keyring {
    /// Makes `tls` and `secrets`, which have the content of the secret file, follow what `data_dir` says about it.
    pub fn open(
        tls: Arc<MemberTls>,
        secrets: Secrets,
        data_dir: &Path,
    ) -> Result<Self, KeyringError> {
        let state = State {
            configured: to_entries(secrets.current())?,
            stored: Stored::load(data_dir)?,
        };
        let keyring = Self {
            tls,
            secrets,
            state: Mutex::new(state.clone()),
        };

        if state.stored != Stored::default() {
            keyring.activate(&state)?;
        }
        Ok(keyring)
    }

    /// Returns the current secret of the member in `data_dir`, whose secret file begins with `secret`.
    pub fn find_current(data_dir: &Path, secret: Secret) -> Result<Secret, KeyringError> {
        let state = State {
            configured: to_entries(vec![secret])?,
            stored: Stored::load(data_dir)?,
        };
        let current = state.list_usable().into_iter().next();
        current
            .map(|entry| entry.secret)
            .ok_or(KeyringError::Dropped)
    }

    /// Uses the new content of the secret file. After an error, nothing has changed.
    pub fn configure(&self, secrets: Vec<Secret>) -> Result<(), KeyringError> {
        let mut state = lock(&self.state);
        let next = State {
            configured: to_entries(secrets)?,
            stored: state.stored.clone(),
        };
        if next.list_usable().is_empty() {
            return Err(KeyringError::Dropped);
        }

        self.activate(&next)?;
        *state = next;
        Ok(())
    }

    /// Saves a new secret, and then accepts it beside the others. Adding it again changes nothing. Blocks on the disk.
    pub(crate) fn add(&self, secret: Secret, disk: &RealDisk) -> Result<(), KeyringError> {
        let mut state = lock(&self.state);
        let next = state.with_secret(Entry::new(secret)?)?;

        next.stored.save(disk)?;
        self.activate(&next)?;
        *state = next;
        Ok(())
    }

    /// Stops accepting the secrets of these CAs, even if that cannot be saved. Blocks on the disk.
    pub fn drop_secrets(
        &self,
        cas: &BTreeSet<ShortId>,
        disk: &RealDisk,
    ) -> Result<(), KeyringError> {
        let mut state = lock(&self.state);
        if !cas.is_subset(&state.stored.dropped) {
            let mut next = state.clone();
            next.stored.dropped.extend(cas);
            self.activate(&next)?;
            *state = next;
        }

        // Compare with the disk, because `-force` empties the directory after the file has been read.
        let is_saved = disk.load_secrets()? == Some(state.stored.encode());
        if !is_saved && state.stored != Stored::default() {
            state.stored.save(disk)?;
        }
        Ok(())
    }

    fn activate(&self, state: &State) -> Result<(), KeyringError> {
        let to_secrets = |entries: Vec<Entry>| entries.into_iter().map(|entry| entry.secret);
        let usable = Vec::from_iter(to_secrets(state.list_usable()));
        let retired = Vec::from_iter(to_secrets(state.list_retired()));
        self.tls.replace(usable.clone(), &retired)?;

        if usable.is_empty() {
            error!(
                "this host has only a dropped secret, and serves no other host: give it the current secret, and restart it"
            );
            // Use a secret that nobody has, because a host without any secret accepts weaker proofs for joining.
            self.secrets.replace(vec![Secret::new(random_bytes()?)]);
            return Ok(());
        }

        let is_dropped = |entry: &Entry| state.stored.dropped.contains(&entry.ca);
        if state.configured.iter().any(is_dropped) {
            info!("dropped secret in the secret file ignored");
        }
        self.secrets.replace(usable);
        Ok(())
    }
}

impl State {
    /// Returns the secrets to accept, the current one first.
    fn list_usable(&self) -> Vec<Entry> {
        let Stored {
            received,
            replaced,
            dropped,
        } = &self.stored;

        let mut usable = Vec::new();
        for configured in &self.configured {
            let is_outdated = replaced.contains(&configured.ca) || dropped.contains(&configured.ca);
            let successors = if is_outdated { &received[..] } else { &[] };
            for entry in successors.iter().chain([configured]) {
                if !dropped.contains(&entry.ca) && !usable.contains(entry) {
                    usable.push(entry.clone());
                }
            }
        }
        usable
    }

    /// Returns the dropped secrets with which this member still identifies itself to workers that were absent.
    fn list_retired(&self) -> Vec<Entry> {
        let received = self.stored.received.iter();
        let retired = received.filter(|entry| self.stored.dropped.contains(&entry.ca));
        retired.take(SECRETS_MAX).cloned().collect()
    }

    /// Returns the state after this host has been sent the secret `new`.
    fn with_secret(&self, new: Entry) -> Result<Self, KeyringError> {
        if self.stored.dropped.contains(&new.ca) {
            return Err(KeyringError::Dropped);
        }
        if !new.secret.looks_random() {
            return Err(MemberTls::refuse_pattern().into());
        }

        let mut usable = self.list_usable();
        let mut next = self.clone();
        let older = usable.iter().map(|entry| entry.ca);
        next.stored
            .replaced
            .extend(older.filter(|ca| *ca != new.ca));

        if !usable.contains(&new) {
            usable.push(new);
        }
        if usable.len() > SECRETS_MAX {
            return Err(KeyringError::TooMany);
        }
        next.stored.received = [usable, self.list_retired()].concat();
        Ok(next)
    }
}

impl Stored {
    fn load(data_dir: &Path) -> Result<Self, KeyringError> {
        // Opening the data directory reports these two with their remedy, and `etcd -check` may run as any user.
        let is_inaccessible =
            |kind| matches!(kind, ErrorKind::PermissionDenied | ErrorKind::NotADirectory);

        match RealDisk::new(data_dir).load_secrets() {
            Ok(Some(bytes)) => Self::decode(&bytes)
                .ok_or_else(|| KeyringError::Damaged(data_dir.display().to_string())),
            Ok(None) => Ok(Self::default()),
            Err(StorageError::Io { error, .. }) if is_inaccessible(error.kind()) => {
                Ok(Self::default())
            }
            Err(error) => Err(error.into()),
        }
    }

    fn save(&self, disk: &RealDisk) -> Result<(), StorageError> {
        disk.save_secrets(&self.encode())
    }

    fn encode(&self) -> Vec<u8> {
        let to_texts = |cas: &BTreeSet<ShortId>| Vec::from_iter(cas.iter().map(ShortId::to_string));
        let record = json!({
            "dropped": to_texts(&self.dropped),
            "format": FORMAT,
            "received": Vec::from_iter(self.received.iter().map(|entry| entry.secret.to_hex())),
            "replaced": to_texts(&self.replaced),
        });
        format!("{record}\n").into_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let record: Value = serde_json::from_slice(bytes).ok()?;
        if record["format"] != FORMAT {
            return None;
        }

        let read_cas = |field: &str| -> Option<BTreeSet<ShortId>> {
            let texts = record[field].as_array()?.iter();
            texts.map(|text| ShortId::parse(text.as_str()?)).collect()
        };
        let received = record["received"].as_array()?.iter();
        let received = received.map(|text| Entry::new(Secret::parse(text.as_str()?)?).ok());
        Some(Self {
            received: received.collect::<Option<_>>()?,
            replaced: read_cas("replaced")?,
            dropped: read_cas("dropped")?,
        })
    }
}

impl Entry {
    fn new(secret: Secret) -> Result<Self, tls::Error> {
        let ca = Ca::derive(&secret)?.key.id();
        Ok(Self { secret, ca })
    }
}

fn to_entries(secrets: Vec<Secret>) -> Result<Vec<Entry>, tls::Error> {
    secrets.into_iter().map(Entry::new).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns a secret that looks random, for each letter.
    fn to_secrets(letters: &str) -> Vec<Secret> {
        let count_from = |letter: u8| {
            let bytes: Vec<u8> = (letter..letter + 32).collect();
            Secret::new(bytes.try_into().expect("32 bytes"))
        };
        letters.bytes().map(count_from).collect()
    }

    fn to_cas(letters: &str) -> BTreeSet<ShortId> {
        let entries = to_entries(to_secrets(letters)).expect("valid secrets");
        entries.iter().map(|entry| entry.ca).collect()
    }

    fn start(data_dir: &Path, file: &str) -> Keyring {
        let secrets = Secrets::default();
        secrets.replace(to_secrets(file));
        let tls = MemberTls::open(to_secrets(file), []).expect("valid secrets");
        Keyring::open(tls, secrets, data_dir).expect("a valid directory")
    }

    fn add(keyring: &Keyring, letter: &str, data_dir: &Path) -> Result<(), KeyringError> {
        keyring.add(to_secrets(letter).remove(0), &RealDisk::new(data_dir))
    }

    fn drop_secrets(keyring: &Keyring, letters: &str, data_dir: &Path) {
        let dropped = keyring.drop_secrets(&to_cas(letters), &RealDisk::new(data_dir));
        dropped.expect("the disk works");
    }

    #[test]
    fn a_replaced_secret_in_the_file_stands_for_its_successor() {
        let folder = tempfile::tempdir().expect("a folder");
        let directory = folder.path();
        let check = |file: &str, expected: &str| {
            let usable = start(directory, file).secrets.current();
            assert!(usable == to_secrets(expected), "{file} gives {expected}");
        };

        let keyring = start(directory, "a");
        for _ in 0..2 {
            add(&keyring, "b", directory).expect("a new secret");
            check("a", "ab");
        }
        check("b", "b");

        drop_secrets(&keyring, "a", directory);
        assert!(keyring.secrets.current() == to_secrets("b"));
        for (file, expected) in [
            ("a", "b"),
            ("ab", "b"),
            ("ax", "bx"),
            ("xa", "xb"),
            ("x", "x"),
        ] {
            check(file, expected);
        }

        assert!(matches!(
            add(&keyring, "a", directory),
            Err(KeyringError::Dropped)
        ));
        add(&keyring, "c", directory).expect("a new secret");
        drop_secrets(&keyring, "ab", directory);
        for file in ["a", "b", "c"] {
            check(file, "c");
        }
    }

    #[test]
    fn a_host_with_only_a_dropped_secret_accepts_nobody() {
        let folder = tempfile::tempdir().expect("a folder");
        let keyring = start(folder.path(), "b");
        drop_secrets(&keyring, "a", folder.path());
        assert!(matches!(
            keyring.configure(to_secrets("a")),
            Err(KeyringError::Dropped)
        ));
        assert!(keyring.secrets.current() == to_secrets("b"));

        let restarted = start(folder.path(), "a");
        assert!(restarted.tls.cas().is_empty());
        let proofs = restarted.secrets.current();
        assert!(proofs.len() == 1 && proofs != to_secrets("a"));
        restarted
            .configure(to_secrets("b"))
            .expect("the current secret");
        assert_eq!(restarted.tls.cas().len(), 1);
    }

    #[test]
    fn the_stored_file_opens_and_a_damaged_one_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let stored = include_str!("../../../../tests/data/cluster-version-8/secrets");
        let find_current = |text: &str| {
            fs::write(folder.path().join("secrets"), text).expect("written");
            Keyring::find_current(folder.path(), Secret::new([5; 32]))
        };

        assert!(find_current(stored).expect("a valid file") == to_secrets("b")[0]);
        for damaged in [
            &stored[..40],
            &stored.replace("\"format\":1", "\"format\":2"),
        ] {
            assert!(matches!(
                find_current(damaged),
                Err(KeyringError::Damaged(_))
            ));
        }
    }
}

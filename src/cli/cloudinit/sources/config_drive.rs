//! Loads the cloud-config and the provider's metadata from a mounted OpenStack config drive.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::error::SourceError;
use super::loaded::{Loaded, read, read_if_exists};
use super::metadata::{find_addresses, from_network_data, read_json};
use crate::merge::Metadata;

/// Loads the document and the metadata of the config drive mounted at `directory`. Looks for
/// `directory` below `root` first, and otherwise uses the path as given.
///
/// # Errors
///
/// - [`SourceError::Read`]: the directory is not a config drive, or a file cannot be read.
/// - [`SourceError::Json`]: the metadata is not JSON.
pub(super) fn load(directory: &str, root: &Path) -> Result<Loaded, SourceError> {
    let below: PathBuf = root.join(directory.trim_start_matches('/'));
    let directory = if below.is_dir() {
        below
    } else {
        PathBuf::from(directory)
    };

    let latest = directory.join("openstack/latest");
    let path = latest.join("user_data");
    let mut loaded = Loaded {
        name: path.display().to_string(),
        ..Loaded::default()
    };
    loaded.bytes = if latest.is_dir() {
        read_if_exists(&path)?
    } else {
        Some(read(&path)?)
    };

    let value = read_json(&latest.join("meta_data.json"))?;
    let ec2 = read_json(&directory.join("ec2/latest/meta-data.json"))?;
    let network = read_json(&latest.join("network_data.json"))?;
    loaded.metadata = to_metadata(&value);
    loaded.addresses = find_addresses(&[Some(&value), Some(&ec2)]).or(from_network_data(&network));

    // Use an empty document if there is only metadata, so that the metadata is still applied.
    if loaded.bytes.is_none() && loaded.metadata != Metadata::default() {
        loaded.bytes = Some(Vec::new());
    }
    Ok(loaded)
}

fn to_metadata(value: &Value) -> Metadata {
    let keys = value.get("public_keys").and_then(Value::as_object);
    let keys = keys.into_iter().flat_map(|keys| keys.values());
    Metadata {
        hostname: value
            .get("hostname")
            .and_then(Value::as_str)
            .map(String::from),
        ssh_authorized_keys: keys.filter_map(Value::as_str).map(String::from).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_parsed() {
        let value: Value =
            serde_json::from_str(r#"{"hostname": "h", "public_keys": {"k": "ssh-rsa A"}}"#)
                .expect("JSON");
        let metadata = to_metadata(&value);
        assert_eq!(metadata.hostname.as_deref(), Some("h"));
        assert_eq!(metadata.ssh_authorized_keys, ["ssh-rsa A"]);
    }

    #[test]
    fn a_drive_without_a_document_has_metadata() {
        let root = tempfile::tempdir().expect("a directory");
        let latest = root.path().join("drive/openstack/latest");
        let load = || load("/drive", root.path());
        assert!(load().is_err());
        std::fs::create_dir_all(&latest).expect("a directory");
        let put = |name: &str, text: &str| std::fs::write(latest.join(name), text).expect("a file");
        assert_eq!(load().expect("a drive").bytes, None);
        put("meta_data.json", "");
        assert_eq!(load().expect("a drive").bytes, None);
        put("meta_data.json", "{\"uuid\": \"x\"}");
        assert_eq!(load().expect("a drive").bytes, None);
        put("meta_data.json", "{\"hostname\": \"h\"}");
        let loaded = load().expect("a drive");
        assert_eq!(loaded.bytes.as_deref(), Some(&b""[..]));
        assert_eq!(loaded.metadata.hostname.as_deref(), Some("h"));
        put("meta_data.json", "{");
        assert!(load().is_err());
    }
}

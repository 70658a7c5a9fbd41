//! Error hints for the paths that the sandbox of `etcd.service` hides or makes read-only.

use std::path::Path;

/// The directories that the service does not see as they are.
const HIDDEN: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];

/// The directory that the service may write to.
pub const DATA_DIRECTORY: &str = crate::config::UNIT_DATA_DIR;

/// Explains why `etcd.service` cannot see a path, and what to do; none if it can.
pub fn explain_hidden(path: &Path) -> Option<String> {
    let directory = HIDDEN
        .iter()
        .find(|directory| path.starts_with(directory))?;
    Some(format!(
        "etcd.service cannot see {directory} (its unit hides it); use another directory, such as /etc/etcd for \
         certificates and /srv/etcd for data"
    ))
}

/// Explains why `etcd.service` cannot write to a path, and what to do; none if it can, or if this process is not a service.
pub fn explain_read_only(path: &Path) -> Option<String> {
    if !is_service() || path.starts_with(DATA_DIRECTORY) {
        return None;
    }
    let path = path.display();
    explain_hidden(Path::new(&path.to_string())).or_else(|| {
        Some(format!(
            "etcd.service may write only to {DATA_DIRECTORY}: create {path} for the user etcd, run systemctl edit etcd, \
             and add the lines [Service] and ReadWritePaths=-{path}"
        ))
    })
}

/// Returns whether this process runs in a service of `Type=notify`, as in our own units, even below a wrapper script.
pub fn is_service() -> bool {
    std::env::var_os("INVOCATION_ID").is_some() && std::env::var_os("NOTIFY_SOCKET").is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_directories_are_named() {
        let explain = |path: &str| explain_hidden(Path::new(path));
        assert!(explain("/home/core/tls.key").is_some_and(|why| why.contains("cannot see /home ")));
        assert!(explain("/tmp/x").is_some());
        for path in ["/homes/x", "/srv/etcd", "/etc/etcd/tls.key", "tmp/x"] {
            assert_eq!(explain(path), None, "{path}");
        }
    }
}

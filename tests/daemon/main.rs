//! Tests of the programs as real processes.

#![allow(
    unreachable_pub,
    clippy::cast_possible_truncation,
    reason = "a test is a crate of its own, with small numbers"
)]

mod access;
mod announce;
mod certificates;
mod cluster;
mod cluster_version;
mod copies;
mod directory_access;
mod discovery;
mod discovery_notify;
mod discovery_service;
mod durability;
mod etcdctl;
mod etcdctl_arguments;
mod etcdctl_cluster;
mod etcdctl_config;
mod etcdctl_directories;
mod etcdctl_json;
mod etcdctl_redirects;
mod etcdctl_tls;
mod etcdctl_v3;
mod etcdctl_values;
mod exec_watch;
mod export_v3;
mod fail_closed;
mod false_peers;
mod faults;
mod fleet;
mod force;
mod founding;
mod full_disk;
mod grpc;
mod guests;
mod healing;
mod help;
mod http;
mod http_proxies;
mod identity;
mod lifecycle;
mod lock_processes;
mod locks;
mod logins;
mod membership;
mod migration;
mod mock_discovery;
mod monitoring;
mod moved_directory;
mod networks;
mod notify;
mod outages;
mod peer_flood;
mod peer_pages;
mod proxy;
mod public_callers;
mod quota;
mod recovery;
mod releases;
mod resize;
mod site;
mod slow_links;
mod snapshot;
mod standby;
mod static_lists;
mod sync;
mod tls;
mod transactions;
mod user_files;
mod v3_address;
mod v3_admin;
mod v3_fairness;
mod v3_forwarding;
mod v3_keys;
mod v3_leases;
mod v3_locks;
mod v3_store;
mod v3_transport;
mod v3_watches;
mod vanished;
mod wait;
mod watch_rights;
mod writers;

//! The released items of `oxetcd::config`.

pub use oxetcd_system::config::{
    API_VERSION, ClientLimits, Config, Console, DiscoveryUrl, Error, InvalidValue, Invocation, Key,
    Layer, Listen, Merged, PortAddress, Ready, ServiceConfig, Source, TlsFiles, TokenLimits,
    TokenStore, UnixSocket, Unknown, VERSION, Verbosity, read, read_with,
};

pub mod address {
    pub use oxetcd_system::config::values::address::{Listen, PortAddress};
}

pub mod argv {
    pub use oxetcd_system::config::argv::{InvalidSwitch, normalize, split_flag};
}

pub mod credentials {
    pub use oxetcd_system::compat::credentials::{CONFIG, read};
}

pub mod discovery {
    pub use oxetcd_system::config::values::discovery::DiscoveryUrl;
}

pub mod env {
    pub use oxetcd_system::compat::env::{
        CHANGE_VARIABLES, Variables, current, find_unknown, hostname, read,
    };
}

pub mod error {
    pub use oxetcd_system::compat::error::{Error, FileError};
}

pub mod etcd2 {
    pub use oxetcd_system::config::table::etcd2::{Etcd2Option, find};
}

pub mod file {
    pub use oxetcd_system::compat::file::{SYSTEM_PATH, parse, read, read_system};
}

pub mod flags {
    pub use oxetcd_system::compat::flags::read;
}

pub mod help {
    pub use oxetcd_system::config::table::help::{
        API_VERSION, VERSION, heading, help, service_help, version,
    };
}

pub mod invalid_variables {
    pub use oxetcd_system::config::validate::invalid_variables::find_invalid_variables;
}

pub mod layer {
    pub use oxetcd_system::compat::layer::Layer;
}

pub mod merged {
    pub use oxetcd_system::compat::merged::Merged;
}

pub mod nearest {
    pub use oxetcd_base::util::nearest::nearest;
}

pub mod options {
    pub use oxetcd_system::compat::options::{
        DISCOVERY_OPTIONS, FileKey, Form, Key, Kind, OPTIONS, Opt, Section,
    };
}

pub mod placeholder {
    pub use oxetcd_system::config::values::placeholder::find;
}

pub mod print {
    pub use oxetcd_system::compat::print::print;
}

pub mod service {
    pub use oxetcd_system::compat::service::{
        Cluster, Invocation, REGISTRATION_BYTES_MAX, ServiceConfig, TokenLimits, TokenStore, read,
        validate,
    };
}

pub mod source {
    pub use oxetcd_system::compat::source::Source;
}

//! The released items of `oxetcd::net`.

pub use oxetcd_system::net::{
    ConnectError, ConnectOptions, Guarded, RuntimeThread, Stream, common_name, connect,
    connect_tcp, is_for_name, staggered_race,
};

pub mod links {
    pub use oxetcd_system::net::links::{
        Binding, CertificateDer, HANDSHAKE_BYTE, Incoming, LinkStream, LinkTls, PROTOCOL, binding,
        certificate, is_link, read_client_hello,
    };
}

pub mod tls {
    pub use oxetcd_system::net::tls::{
        Acceptor, Connector, Error, HANDSHAKE_TIMEOUT, Prepared, Trust,
    };
}

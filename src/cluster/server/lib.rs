mod compat;
pub mod console;
pub mod discovery;
mod grpc;
pub mod http;
pub mod server;
mod service;

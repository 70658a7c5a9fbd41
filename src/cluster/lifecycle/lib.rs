pub mod backup;
pub mod bootstrap;
mod compat;
pub mod membership;
pub mod upstream;

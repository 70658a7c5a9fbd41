//! Tests of parsing hook definitions.

mod file;
mod site;

pub mod coordinator;
pub mod host;
#[cfg(test)]
mod tests;

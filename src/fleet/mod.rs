//! What members and agents both know about hosts: replicated records, and reports.

pub(crate) mod report;
pub(crate) mod rollout;

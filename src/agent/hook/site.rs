//! The parts of the hook engine that the plan of a site shares with the hosts.

pub(crate) use super::reconcile::predict_steps;
pub(crate) use super::reconcile::rendering::site::to_site_input;
pub(crate) use super::reconcile::to_backend;
pub(crate) use super::reconcile::{Content, Rendered};
pub(crate) use super::schema::file::KeySource;
pub(crate) use super::schema::site::{SiteSettings, is_announcer_path};

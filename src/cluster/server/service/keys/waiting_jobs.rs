//! Keeps the guarded jobs of the same prefixes in the order of their arrival at this member.
//!
//! Otherwise the job of an older commit could start last, and overwrite a newer commit. The order
//! is not replicated, so it does not cover jobs at other members.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use oxetcd_base::api::Api;
use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::rollout::{KeyScope, QueuedJob};

/// The time without a request after which a job loses its place, because it was probably killed.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The maximum number of places. A further job waits behind all of them, and gets a place later.
const JOBS_MAX: usize = 256;

/// The maximum total length of a job's prefixes. A job with longer prefixes gets no place.
const PREFIX_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub(in crate::service) struct WaitingJobs(Mutex<Vec<Place>>);

struct Place {
    job: u64,
    scope: KeyScope,
    last_seen: Instant,
}

impl WaitingJobs {
    /// Takes or renews the place of `job`, and returns the number of earlier jobs that share a
    /// prefix with it. A job without prefixes gives up its place.
    pub(in crate::service) fn renew(&self, api: Api, job: QueuedJob, now: Instant) -> usize {
        let mut places = lock(&self.0);
        places.retain(|place| {
            let has_left = place.job == job.id && job.prefixes.is_empty();
            !has_left && now < place.last_seen + SILENCE_MAX
        });

        let bytes: usize = job.prefixes.iter().map(|prefix| prefix.len() + 1).sum();
        if !(1..=PREFIX_BYTES_MAX).contains(&bytes) {
            return 0;
        }

        let earlier = places
            .iter()
            .take_while(|place| place.job != job.id)
            .filter(|place| {
                job.prefixes
                    .iter()
                    .any(|prefix| place.scope.overlaps(api, prefix))
            })
            .count();

        if let Some(place) = places.iter_mut().find(|place| place.job == job.id) {
            place.last_seen = now;
        } else if places.len() < JOBS_MAX {
            places.push(Place {
                job: job.id,
                scope: KeyScope::below(api, job.prefixes),
                last_seen: now,
            });
        }
        earlier
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_waits_for_earlier_jobs_of_its_prefixes_until_they_leave_or_fall_silent() {
        let jobs = WaitingJobs::default();
        let start = Instant::now();

        for (second, id, prefixes, earlier) in [
            (0, 1, "/a", 0),
            (0, 2, "/a/b /c", 1),
            (0, 3, "/a", 2),
            (0, 4, "/ab", 0),
            (1, 1, "/a", 0),
            (1, 1, "", 0),
            (9, 3, "/a", 1),
            (10, 3, "/a", 0),
        ] {
            let prefixes = prefixes.split_whitespace().map(str::to_owned).collect();
            let now = start + Duration::from_secs(second);
            assert_eq!(
                jobs.renew(Api::V2, QueuedJob { id, prefixes }, now),
                earlier
            );
        }
    }
}

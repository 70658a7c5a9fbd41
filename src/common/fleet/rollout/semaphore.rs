//! The JSON value of the reboot lock, in the format of locksmith (CoreOS's reboot manager).

use serde::{Deserialize, Serialize};

/// The v2 directory that holds the reboot lock and a `Note` about each of its holders. locksmith
/// also keeps its other locks here.
pub const DIRECTORY: &str = "/coreos.com/updateengine/rebootlock";

/// A description of a host that holds the reboot lock. Only oxetcd writes it, so there is none for
/// a host that took the lock with locksmith (CoreOS's reboot manager).
#[derive(Serialize, Deserialize)]
pub struct Note {
    pub name: String,
    pub worker: bool,
}

impl Note {
    /// Returns the key that stores the `Note` about the host whose machine ID is `id`.
    pub fn key(id: &str) -> String {
        format!("{DIRECTORY}/hosts/{id}")
    }

    pub fn parse(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }
}

/// A counting semaphore. Its slots have no TTL, so they stay taken until they are released.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Semaphore {
    /// The free slots; negative if the maximum was lowered below the number of holders.
    #[serde(rename = "semaphore")]
    free: i64,
    pub max: i64,
    /// The machine ids of the lock's holders; `null` in a new lock. They are sorted, because
    /// locksmith (CoreOS's reboot manager) shares this lock and uses binary search on them.
    holders: Option<Vec<String>>,
}

impl Default for Semaphore {
    fn default() -> Self {
        Self {
            free: 1,
            max: 1,
            holders: None,
        }
    }
}

impl Semaphore {
    pub fn parse(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    pub fn to_json(&self) -> String {
        // Ignore the error case, because numbers and strings always serialize.
        serde_json::to_string(self).unwrap_or_default()
    }

    pub fn holders(&self) -> &[String] {
        self.holders.as_deref().unwrap_or_default()
    }

    /// Returns the number of free slots.
    pub fn available(&self) -> i64 {
        // `free` should equal `max` minus the number of holders. Use the lower value, in case the
        // stored semaphore was edited manually.
        self.free.min(self.max.saturating_sub(self.count())).max(0)
    }

    /// Takes a slot for machine `id`, unless that machine already holds one.
    pub fn add(&mut self, id: &str) {
        let holders = self.holders.get_or_insert_default();
        if !holders.iter().any(|holder| holder == id) {
            holders.push(id.to_owned());
            holders.sort();
            self.free = self.free.saturating_sub(1);
        }
    }

    /// Releases the slot of machine `id`, if that machine holds one.
    pub fn remove(&mut self, id: &str) {
        if let Some(holders) = &mut self.holders
            && let Some(position) = holders.iter().position(|holder| holder == id)
        {
            holders.remove(position);
            self.free = self.free.saturating_add(1);
        }
    }

    /// Sets the maximum number of holders and recomputes the free slots, without evicting any holder.
    pub fn set_max(&mut self, max: i64) {
        self.max = max;
        self.free = max.saturating_sub(self.count());
    }

    fn count(&self) -> i64 {
        i64::try_from(self.holders().len()).unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(semaphore: &Semaphore) -> String {
        serde_json::to_string(semaphore).expect("JSON")
    }

    fn decode(text: &str) -> Option<Semaphore> {
        serde_json::from_str(text).ok()
    }

    #[test]
    fn each_change_has_the_result_that_it_has_in_locksmith() {
        let mut lock = Semaphore::default();
        assert_eq!(encode(&lock), r#"{"semaphore":1,"max":1,"holders":null}"#);
        lock.set_max(3);
        for id in ["b", "a", "b"] {
            lock.add(id);
        }
        assert_eq!(
            encode(&lock),
            r#"{"semaphore":1,"max":3,"holders":["a","b"]}"#
        );
        lock.set_max(1);
        assert_eq!(
            encode(&lock),
            r#"{"semaphore":-1,"max":1,"holders":["a","b"]}"#
        );
        for (id, available) in [("a", 0), ("a", 0), ("b", 1)] {
            lock.remove(id);
            assert_eq!(lock.available(), available);
        }
        assert_eq!(encode(&lock), r#"{"semaphore":1,"max":1,"holders":[]}"#);
    }

    #[test]
    fn an_edited_value_admits_no_more_than_its_maximum() {
        let available = |text| decode(text).map(|lock| lock.available());
        assert_eq!(available(r#"{"semaphore":2,"max":2}"#), Some(2));
        assert_eq!(
            available(r#"{"semaphore":0,"max":2,"holders":[]}"#),
            Some(0)
        );
        assert_eq!(
            available(r#"{"semaphore":5,"max":1,"holders":["a"]}"#),
            Some(0)
        );
        for text in ["", "1", "{}", r#"{"semaphore":"1","max":1}"#] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}

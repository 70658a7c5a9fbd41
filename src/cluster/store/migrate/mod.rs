//! The stored data of cluster versions below 9, which a member replays and raises before it serves clients.

//! Follower reads, and the counters of cross-region round trips.

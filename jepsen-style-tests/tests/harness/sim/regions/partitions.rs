//! Partitions with a region each.

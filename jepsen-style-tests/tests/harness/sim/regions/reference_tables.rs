//! Reference tables are read locally and are never stale.

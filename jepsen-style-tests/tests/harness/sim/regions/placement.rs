//! Where a database with regions places its replicas and leases.

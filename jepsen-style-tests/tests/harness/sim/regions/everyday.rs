//! Logins, catalog queries, sequences and READ ONLY blocks stay in their region.

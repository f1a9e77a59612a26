//! Distribution by tenant (`sql_catalog::descriptor::distribution`).
//!
//! ALTER DATABASE only records how the tables should lie. A job then gives each table that differs an
//! ALTER TABLE, which moves its rows like any other change of a primary key. Conversion, reversal and the
//! isolation of a tenant are thus one procedure, which can stop and resume between any two tables.

mod alter_tenant;
pub(crate) mod database;
mod isolation;
pub(crate) mod layout;
mod references;
pub(crate) mod table;

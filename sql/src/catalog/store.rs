//! The catalog as a transaction reads and writes it.
//!
//! - C1. Every descriptor that a statement uses is either leased (its end bounds the commit) or was read by the
//!   transaction itself.
//! - C2. A transaction that changes a table has closed the table's gate first, unless it created the table.
//! - C3. Descriptor, names and gate change in the same transaction as the rows that they speak of.
//! - C4. A statement neither begins nor gives an outcome with reads that lie beyond the end of a lease: the rows may be of another
//!   version of their table by then. HAZARD: rows that it has sent before its reads moved there are followed by its 40001.

mod locks;

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::{Database, DatabaseId, TablePlace};
use sql_catalog::descriptor::rights::{BOOTSTRAP_ROLE, Rights, Securable};
use sql_catalog::descriptor::roles::{ROLES, Roles};
use sql_catalog::descriptor::{IndexId, Object, ObjectKind, TableDescriptor, TableId, TableKind};
use sql_catalog::{LooksUp, system};
use sql_exec::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{CommitDeadline, Db, Isolation, Txn, TxnError, TxnOptions};
use txn::{Mutant, Timestamp};

use super::comments::{self, Comment, Place};
use super::gate::{self, ClosedGate, Patience};
use super::lease::{Lease, Leases};
use super::presence::Presence;
use super::{MAX_TABLES, codec, databases, debris, keys, links};

/// What a schema's name has that would be there if it had not been dropped.
const DROPPED: u32 = 0;

/// How often a name is looked up whose table was changed meanwhile.
const MAX_NAMESAKES: usize = 10;
/// How often a transaction at READ COMMITTED asks for a lease.
const LEASE_ATTEMPTS: u32 = 5;

/// A name that is looked up: schema and table.
pub type QualifiedName = (String, String);

#[derive(Clone)]
struct Used {
    table: Arc<TableDescriptor>,
    lease: Option<Lease>,
    /// The transaction has found no fence at the table, and relies on that.
    is_unfenced: bool,
}

/// Gates that a session holds. They outlive the attempts of a transaction that is run again, and end with it.
#[derive(Default)]
pub struct Gates(BTreeMap<TableId, ClosedGate>);

impl Gates {
    /// Opens them all.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Tables whose gate the cluster still believes to be closed by this session.
    fn alive(&self) -> BTreeSet<TableId> {
        self.0.iter().filter(|(_, gate)| gate.is_alive()).map(|(id, _)| *id).collect()
    }
}

/// What one attempt of a transaction knows of the catalog.
pub struct TxnCatalog {
    leases: Arc<Leases>,
    database: DatabaseId,
    /// Of a session in another database than the first.
    presence: Option<Arc<Presence>>,
    /// All databases, if they have been read.
    databases: Option<Vec<Database>>,
    used: BTreeMap<TableId, Used>,
    names: BTreeMap<QualifiedName, TableId>,
    /// Changed or created here: never leased.
    changing: BTreeSet<TableId>,
    /// Those whose gates open with the commit.
    entered: BTreeSet<TableId>,
    /// Those of them whose fences go with it.
    fenced: BTreeSet<TableId>,
    created: BTreeSet<TableId>,
    /// Their gates are closed by the session that this belongs to, for an earlier attempt: there is nobody to wait for.
    gated: BTreeSet<TableId>,
    /// Everything has been read.
    whole: bool,
    /// The schemas that users have made, with their oids, if they have been read.
    schemas: Option<BTreeMap<String, u32>>,
    /// The session's temporary schema, which may be younger than the transaction.
    temporary: Option<(Arc<str>, u32)>,
    /// What was said about objects, if it has been read.
    comments: Option<BTreeMap<Place, Comment>>,
    /// The past is read: nobody changes it, and no lease is about it.
    is_past: bool,
    committing: bool,
    /// How long to wait for the change of a table.
    lock_timeout: Option<Duration>,
    /// What is to be deleted behind the commit.
    debris: Vec<Bytes>,
    /// Whose what is made belongs to, and the descriptor that says what others may do with it.
    maker: (u32, Option<Arc<TableDescriptor>>),
}

impl TxnCatalog {
    /// Nothing known yet, of a database.
    pub fn new(leases: Arc<Leases>, database: DatabaseId) -> Self {
        TxnCatalog {
            leases,
            database,
            presence: None,
            databases: None,
            used: BTreeMap::new(),
            names: BTreeMap::new(),
            changing: BTreeSet::new(),
            entered: BTreeSet::new(),
            fenced: BTreeSet::new(),
            created: BTreeSet::new(),
            gated: BTreeSet::new(),
            whole: false,
            schemas: None,
            temporary: None,
            comments: None,
            is_past: false,
            committing: false,
            lock_timeout: None,
            debris: Vec::new(),
            maker: (BOOTSTRAP_ROLE, None),
        }
    }

    /// The same for a session, which is in the first database if it has no presence.
    pub(crate) fn of_session(leases: Arc<Leases>, presence: Option<Arc<Presence>>) -> Self {
        let database = presence.as_ref().map_or(DatabaseId::FIRST, |known| known.database.id);
        let mut catalog = TxnCatalog::new(leases, database);
        catalog.presence = presence;
        catalog
    }

    /// The database that it is of.
    pub fn database(&self) -> DatabaseId {
        self.database
    }

    fn place(&self, id: TableId) -> TablePlace {
        self.database.place(id)
    }

    /// The same for statements that one of the transaction's calls: what it knows they know, too.
    pub(crate) fn fork(&self) -> TxnCatalog {
        TxnCatalog {
            leases: self.leases.clone(),
            database: self.database,
            presence: self.presence.clone(),
            databases: None,
            used: self.used.clone(),
            names: self.names.clone(),
            changing: self.changing.clone(),
            entered: BTreeSet::new(),
            fenced: BTreeSet::new(),
            created: self.created.clone(),
            gated: self.gated.clone(),
            whole: self.whole,
            schemas: self.schemas.clone(),
            temporary: self.temporary.clone(),
            comments: None,
            is_past: self.is_past,
            committing: false,
            lock_timeout: self.lock_timeout,
            debris: Vec::new(),
            maker: self.maker.clone(),
        }
    }

    /// What those have found out: the commit is bound to it as well (C1).
    pub(crate) fn join(&mut self, mut other: TxnCatalog) {
        for (id, used) in std::mem::take(&mut other.used) {
            self.used.entry(id).or_insert(used);
        }
        for (name, id) in std::mem::take(&mut other.names) {
            self.names.entry(name).or_insert(id);
        }
    }

    /// The transaction reads the past from here on. It has looked at nothing yet.
    pub fn look_back(&mut self) {
        (self.is_past, self.whole) = (true, false);
        self.used.clear();
        self.names.clear();
        (self.schemas, self.comments, self.databases) = (None, None, None);
    }

    /// From here on, nobody's schema change is waited for any longer.
    pub fn set_lock_timeout(&mut self, limit: Option<Duration>) {
        self.lock_timeout = limit;
    }

    /// Which gates are the session's own.
    pub fn know_gates(&mut self, gates: &Gates) {
        self.gated = gates.alive();
    }

    /// What the session's temporary schema is.
    pub(crate) fn know_temporary(&mut self, schema: Option<(Arc<str>, u32)>) {
        self.temporary = schema;
    }

    fn patience(&self) -> Patience {
        let holds = self.used.keys().chain(&self.changing).copied().collect();
        Patience { limit: self.lock_timeout, holds }
    }

    /// It may as well begin now, or its statement may: it has read nothing that binds it to a time, and what it has written is nobody's
    /// descriptor.
    fn may_begin_later(&self, txn: &Txn) -> bool {
        let is_free = !txn.has_read() || txn.isolation() == Isolation::ReadCommitted;
        is_free && self.changing.is_empty() && self.gated.is_empty() && !self.is_past
    }

    /// A lease for a transaction that begins after it. Without one the next change of the table ends it with 40001, which nobody expects at
    /// READ COMMITTED: there it takes more trouble.
    async fn new_lease(&self, txn: &mut Txn, id: TableId) -> SqlResult<Option<Lease>> {
        let insists = txn.isolation() == Isolation::ReadCommitted;
        for _ in 0..if insists { LEASE_ATTEMPTS } else { 1 } {
            gate::pass(&self.leases, id, self.patience()).await?;
            self.leases.acquire(self.place(id)).await;
            if !txn.try_catch_up().await.or_sql()? {
                return Ok(None);
            }
            if let Some(lease) = self.leases.by_id(self.place(id), txn.read_ts()) {
                return Ok(Some(lease));
            }
        }
        if insists && let Some(lease) = Box::pin(self.leases.jump_queue(self.place(id))).await {
            return Ok(txn.try_catch_up().await.or_sql()?.then_some(lease));
        }
        Ok(None)
    }

    /// What has the name, as far as others know. Read beside the transaction, which is bound to no time by it.
    async fn look_up(&self, schema: &str, name: &str) -> SqlResult<Option<Object>> {
        let mut txn = self.leases.db().begin(TxnOptions::default());
        find_name(&mut txn, self.database, schema, name).await
    }

    /// Waits for the change of a table that is under way, and reads at a time after it from here on. True if there was
    /// one.
    async fn pass_gate(&self, txn: &mut Txn, id: TableId) -> SqlResult<bool> {
        if self.gated.contains(&id) {
            return Ok(false);
        }
        let waited = gate::pass(&self.leases, id, self.patience()).await?;
        if waited {
            txn.catch_up().await.or_sql()?;
        }
        Ok(waited)
    }

    /// The table of this name, leased or read.
    pub async fn table(
        &mut self,
        txn: &mut Txn,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Arc<TableDescriptor>>> {
        let qualified = (schema.to_owned(), name.to_owned());
        if let Some(used) = self.names.get(&qualified).and_then(|id| self.used.get(id)) {
            return Ok(Some(used.table.clone()));
        }
        if !self.is_past
            && let Some(lease) = self.leases.by_name(self.database, schema, name, txn.read_ts())
            && !self.changing.contains(&lease.table.id)
        {
            return Ok(Some(self.enter(lease.table.clone(), Some(lease))));
        }
        if self.may_begin_later(txn)
            && let Some(Object { kind, table, .. }) = self.look_up(schema, name).await?
            && kind.has_descriptor()
            && let Some(lease) = self.new_lease(txn, table).await?
            && lease.table.schema == schema
            && lease.table.name == name
        {
            return Ok(Some(self.enter(lease.table.clone(), Some(lease))));
        }
        for _ in 0..MAX_NAMESAKES {
            let Some(Object { kind, table, .. }) =
                find_name(txn, self.database, schema, name).await?
            else {
                return Ok(None);
            };
            if !kind.has_descriptor() {
                return Ok(None);
            }
            let table = self.table_by_id(txn, table).await?;
            // The change that it waited for may have dropped the table, or given its name to another.
            if table.as_ref().is_some_and(|table| table.schema == schema && table.name == name) {
                return Ok(table);
            }
        }
        Ok(None)
    }

    /// The table with this id, leased or read.
    pub async fn table_by_id(
        &mut self,
        txn: &mut Txn,
        id: TableId,
    ) -> SqlResult<Option<Arc<TableDescriptor>>> {
        if let Some(used) = self.used.get(&id) {
            return Ok(Some(used.table.clone()));
        }
        if !self.changing.contains(&id)
            && !self.is_past
            && let Some(lease) = self.leases.by_id(self.place(id), txn.read_ts())
        {
            return Ok(Some(self.enter(lease.table.clone(), Some(lease))));
        }
        Box::pin(self.fetch_by_id(txn, id)).await
    }

    /// As [`TxnCatalog::table_by_id`], of a table that is not known yet.
    async fn fetch_by_id(
        &mut self,
        txn: &mut Txn,
        id: TableId,
    ) -> SqlResult<Option<Arc<TableDescriptor>>> {
        if !self.changing.contains(&id) && !self.is_past {
            if self.may_begin_later(txn)
                && let Some(lease) = self.new_lease(txn, id).await?
            {
                return Ok(Some(self.enter(lease.table.clone(), Some(lease))));
            }
            self.pass_gate(txn, id).await?;
            self.leases.want(self.place(id));
        }
        let Some(bytes) = txn.get(keys::descriptor(self.database, id)).await.or_sql()? else {
            return Ok(None);
        };
        let table = Arc::new(codec::decode_table(&bytes)?);
        Ok(Some(self.enter(table, None)))
    }

    /// The table that an index of this name belongs to.
    pub async fn table_of_index(
        &mut self,
        txn: &mut Txn,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Arc<TableDescriptor>>> {
        match find_name(txn, self.database, schema, name).await? {
            Some(Object { kind: ObjectKind::Index, table, .. }) => {
                self.table_by_id(txn, table).await
            }
            _ => Ok(None),
        }
    }

    /// What has this name.
    pub async fn object(
        &self,
        txn: &mut Txn,
        schema: &str,
        name: &str,
    ) -> SqlResult<Option<Object>> {
        find_name(txn, self.database, schema, name).await
    }

    fn enter(&mut self, table: Arc<TableDescriptor>, lease: Option<Lease>) -> Arc<TableDescriptor> {
        let table = match &self.presence {
            Some(presence) => presence.seen(table),
            None => table,
        };
        self.names.insert((table.schema.clone(), table.name.clone()), table.id);
        self.used.insert(table.id, Used { table: table.clone(), lease, is_unfenced: false });
        table
    }

    /// The oid of a schema, if it exists.
    pub async fn schema(&mut self, txn: &mut Txn, name: &str) -> SqlResult<Option<u32>> {
        let always = system::schema_oid(name);
        if always.is_some() && name != system::PUBLIC {
            return Ok(always);
        }
        if let Some((own, oid)) = &self.temporary
            && **own == *name
        {
            return Ok(Some(*oid));
        }
        let made = match &self.schemas {
            Some(schemas) => schemas.get(name).copied(),
            None => find_name(txn, self.database, "", name).await?.map(|object| object.oid),
        };
        Ok(made.or(always).filter(|oid| *oid != DROPPED))
    }

    /// The schema `public` is there, as far as the transaction knows.
    pub fn has_public(&self) -> bool {
        self.schemas.as_ref().and_then(|all| all.get(system::PUBLIC)) != Some(&DROPPED)
    }

    /// The relations of a schema.
    pub(crate) async fn relations(
        &mut self,
        txn: &mut Txn,
        schema: &str,
    ) -> SqlResult<Vec<Arc<TableDescriptor>>> {
        let mut found = Vec::new();
        for id in relations(txn, self.database, schema).await? {
            found.extend(self.table_by_id(txn, id).await?);
        }
        Ok(found)
    }

    /// Reads which schemas there are.
    pub async fn load_schemas(&mut self, txn: &mut Txn) -> SqlResult<()> {
        if self.schemas.is_some() {
            return Ok(());
        }
        let (start, end) = keys::schemas(self.database);
        let rows = txn.scan(start, end, MAX_TABLES).await.or_sql()?;
        let schemas = rows.iter().filter_map(|row| {
            let name = keys::schema_in(&row.key)?;
            Some(codec::decode_object(&row.value).map(|object| (name, object.oid)))
        });
        self.schemas = Some(schemas.collect::<SqlResult<_>>()?);
        Ok(())
    }

    /// The schemas that users have made, as far as the transaction knows.
    pub fn known_schemas(&self) -> impl Iterator<Item = (&str, u32)> {
        let is_new = |(own, _): &&(Arc<str>, u32)| {
            self.schemas.as_ref().is_none_or(|known| !known.contains_key(&**own))
        };
        let own = self.temporary.iter().filter(is_new).map(|(name, oid)| (&**name, *oid));
        let made = self.schemas.iter().flatten().filter(|(_, oid)| **oid != DROPPED);
        made.map(|(name, oid)| (name.as_str(), *oid)).chain(own)
    }

    /// Makes a schema.
    pub fn create_schema(&mut self, txn: &mut Txn, name: &str, oid: u32) -> SqlResult<()> {
        match name {
            system::PUBLIC => self.forget_schema(txn, name),
            _ => self.put_schema(txn, name, oid),
        }
    }

    fn put_schema(&mut self, txn: &mut Txn, name: &str, oid: u32) -> SqlResult<()> {
        let object = Object { kind: ObjectKind::Schema, oid, table: TableId(oid) };
        txn.put(keys::schema(self.database, name), codec::encode_object(object)).or_sql()?;
        if let Some(schemas) = &mut self.schemas {
            schemas.insert(name.to_owned(), oid);
        }
        Ok(())
    }

    /// Removes a schema, which has nothing any more.
    pub fn drop_schema(&mut self, txn: &mut Txn, name: &str) -> SqlResult<()> {
        match name {
            system::PUBLIC => self.put_schema(txn, name, DROPPED),
            _ => self.forget_schema(txn, name),
        }
    }

    fn forget_schema(&mut self, txn: &mut Txn, name: &str) -> SqlResult<()> {
        txn.delete(keys::schema(self.database, name)).or_sql()?;
        if let Some(schemas) = &mut self.schemas {
            schemas.remove(name);
        }
        Ok(())
    }

    /// Reads every descriptor.
    pub async fn load_whole(&mut self, txn: &mut Txn) -> SqlResult<()> {
        if self.comments.is_none() {
            self.comments = Some(comments::read_all(txn, self.database).await?);
        }
        if self.whole {
            return Ok(());
        }
        self.load_schemas(txn).await?;
        let (start, end) = keys::descriptors(self.database);
        let rows = txn.scan(start, end, MAX_TABLES + 1).await.or_sql()?;
        if rows.len() > MAX_TABLES {
            let text = format!("the catalog has more than {MAX_TABLES} tables");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        let decoded = self.presence.as_ref().map_or(&self.leases.decoded, |known| &known.decoded);
        for table in decoded.tables(&rows)? {
            // What was leased stays so: the commit is bound to it already.
            if !self.used.contains_key(&table.id) {
                self.enter(table, None);
            }
        }
        if self.database != DatabaseId::FIRST {
            // They lie among the first one's.
            self.roles(txn).await?;
        }
        self.whole = true;
        Ok(())
    }

    /// Reads what a statement may ask for, and no more: what is read must not change before the commit.
    pub(crate) async fn load(&mut self, txn: &mut Txn, what: LooksUp) -> SqlResult<()> {
        if what == LooksUp::Databases && self.databases.is_none() {
            self.databases = Some(databases::all(txn).await?);
        }
        match what {
            LooksUp::Nothing => Ok(()),
            LooksUp::Schemas => self.load_schemas(txn).await,
            LooksUp::Objects | LooksUp::Databases => self.load_whole(txn).await,
        }
    }

    /// All databases, if they have been read.
    pub(super) fn known_databases(&self) -> Option<&[Database]> {
        self.databases.as_deref()
    }

    /// Removes all that a database has, behind the commit. Nobody is in it (`presence`), so no gate has to be closed.
    pub(crate) fn drop_database(&mut self, txn: &mut Txn, database: &Database) -> SqlResult<()> {
        databases::forget(txn, &database.name)?;
        comments::put(txn, comments::SHARED, (database.id.0, 0), None)?;
        self.leave(txn, keys::catalog_of(database.id).to_vec())?;
        self.leave(txn, row::database_prefix(database.id))
    }

    /// What was said about objects, as far as it was read.
    pub fn known_comments(&self) -> impl Iterator<Item = (Place, &Comment)> {
        self.comments.iter().flatten().map(|(place, comment)| (*place, comment))
    }

    /// What was said about an object, or a column.
    pub fn comment(&self, place: Place) -> Option<&Comment> {
        self.comments.as_ref()?.get(&place)
    }

    /// Something else has been said.
    pub fn forget_comments(&mut self) {
        self.comments = None;
    }

    /// Everything that is known now.
    pub fn known(&self) -> impl Iterator<Item = &Arc<TableDescriptor>> {
        self.used.values().map(|used| &used.table)
    }

    /// The table with this id, if the transaction knows it.
    pub fn known_by_id(&self, id: TableId) -> Option<&Arc<TableDescriptor>> {
        self.used.get(&id).map(|used| &used.table)
    }

    /// True iff the transaction has changed a table, or is about to.
    pub fn is_changing(&self) -> bool {
        !self.changing.is_empty()
    }

    /// True iff the transaction has changed this table, or is about to.
    pub fn is_changed(&self, id: TableId) -> bool {
        self.changing.contains(&id)
    }

    /// The tables that the transaction has changed, or is about to.
    pub fn changed(&self) -> impl Iterator<Item = TableId> + '_ {
        self.changing.iter().copied()
    }

    /// True iff nothing exists beyond what is known.
    pub fn is_whole(&self) -> bool {
        self.whole
    }

    /// Makes ready to change a table (C2). What was known of it must still be so.
    pub async fn begin_change(
        &mut self,
        txn: &mut Txn,
        gates: &mut Gates,
        id: TableId,
    ) -> SqlResult<Arc<TableDescriptor>> {
        let gone = || SqlError::new(SqlState::UNDEFINED_TABLE, "the table does not exist any more");
        if self.created.contains(&id) || self.changing.contains(&id) {
            return self.table_by_id(txn, id).await?.ok_or_else(gone);
        }
        let before = self.used.remove(&id).map(|used| used.table.version);
        // One of an earlier attempt may have been taken for dead by the cluster.
        gates.0.retain(|_, gate| gate.is_alive());
        let patience = self.patience();
        let gate = match gates.0.entry(id) {
            Entry::Occupied(gate) => gate.into_mut(),
            Entry::Vacant(place) => {
                place.insert(ClosedGate::close(&self.leases, id, patience).await?)
            }
        };
        txn.catch_up().await.or_sql()?;
        gate.enter(txn).await?;
        self.entered.insert(id);
        self.changing.insert(id);
        let table = self.table_by_id(txn, id).await?.ok_or_else(gone)?;
        if before.is_some_and(|before| before != table.version) {
            let text = "could not serialize access due to a concurrent schema change";
            return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
        }
        Ok(table)
    }

    /// The next ids: a table's or an index's. Outside of the transaction: changes of different tables do not wait for each other, and an id
    /// that is not used after all is nobody's.
    pub async fn allocate(&self, count: u32) -> SqlResult<u32> {
        self.leases.ids().allocate(self.leases.db(), count).await
    }

    /// The descriptor that has the roles; none as long as there is only the first.
    pub(crate) async fn roles(&mut self, txn: &mut Txn) -> SqlResult<Option<Arc<TableDescriptor>>> {
        if let Some(used) = self.used.get(&ROLES) {
            return Ok(Some(used.table.clone()));
        }
        let is_leased = || self.leases.by_id(self.place(ROLES), txn.read_ts()).is_some();
        if self.whole
            || !is_leased()
                && txn.get(keys::descriptor(self.database, ROLES)).await.or_sql()?.is_none()
        {
            return Ok(None);
        }
        self.table_by_id(txn, ROLES).await
    }

    /// What is made from here on is this role's.
    pub(crate) fn make_for(&mut self, role: u32, roles: Option<Arc<TableDescriptor>>) {
        self.maker = (role, roles);
    }

    /// The rights of something that is made now.
    pub(crate) fn rights_of_new(&self, schema: &str, kind: Securable) -> Rights {
        let (owner, roles) = &self.maker;
        let roles = roles.as_ref().and_then(|table| table.roles.as_ref());
        let grants = roles.and_then(|roles| roles.defaults_of(*owner, schema, kind));
        Rights { owner: *owner, grants }
    }

    /// Writes a new table, which is its maker's.
    pub fn create(&mut self, txn: &mut Txn, mut table: TableDescriptor) -> SqlResult<()> {
        if table.kind != TableKind::Routines && table.id != ROLES {
            table.rights.own = self.rights_of_new(&table.schema, table.securable());
            if !table.is_relation() {
                table.rights.own.grants = None;
            }
        }
        self.created.insert(table.id);
        self.changing.insert(table.id);
        self.write(txn, None, table)
    }

    /// Writes a table's next version, with the names of what it gained and lost.
    pub fn update(
        &mut self,
        txn: &mut Txn,
        old: &TableDescriptor,
        mut table: TableDescriptor,
    ) -> SqlResult<()> {
        table.version = old.version + 1;
        self.write(txn, Some(old), table)
    }

    fn write(
        &mut self,
        txn: &mut Txn,
        old: Option<&TableDescriptor>,
        mut table: TableDescriptor,
    ) -> SqlResult<()> {
        if table.id != ROLES {
            table.database = self.database;
        }
        let (gone, here) = (old.map(names_of).unwrap_or_default(), names_of(&table));
        for (name, object) in &gone {
            if here.get(name) != Some(object) {
                txn.delete(keys::name(self.database, &name.0, &name.1)).or_sql()?;
            }
        }
        for (name, object) in here {
            if gone.get(&name) != Some(&object) {
                txn.put(keys::name(self.database, &name.0, &name.1), codec::encode_object(object))
                    .or_sql()?;
            }
        }
        links::write(txn, old, Some(&table))?;
        txn.put(keys::descriptor(self.database, table.id), codec::encode_table(&table)).or_sql()?;
        self.names.retain(|_, id| *id != table.id);
        self.enter(Arc::new(table), None);
        Ok(())
    }

    /// An index that the table's next version does not have: its entries go behind the commit.
    pub fn drop_index(
        &mut self,
        txn: &mut Txn,
        table: &TableDescriptor,
        index: IndexId,
    ) -> SqlResult<()> {
        if table.building.iter().any(|building| building.id == index) {
            txn.delete(keys::build(table.id, index)).or_sql()?;
        }
        self.leave(txn, row::index_prefix(table.place(), index))
    }

    fn leave(&mut self, txn: &mut Txn, prefix: Vec<u8>) -> SqlResult<()> {
        debris::leave(&self.leases, txn, &prefix).or_sql()?;
        self.debris.push(prefix.into());
        Ok(())
    }

    /// Removes a table from the catalog, and its rows behind the commit.
    pub fn drop_table(&mut self, txn: &mut Txn, table: &TableDescriptor) -> SqlResult<()> {
        for name in names_of(table).keys() {
            txn.delete(keys::name(self.database, &name.0, &name.1)).or_sql()?;
        }
        for index in &table.building {
            txn.delete(keys::build(table.id, index.id)).or_sql()?;
        }
        links::write(txn, Some(table), None)?;
        txn.delete(keys::descriptor(self.database, table.id)).or_sql()?;
        match table.sequence() {
            Some(_) => txn.delete(keys::state(self.database, table.id)).or_sql()?,
            None if !table.is_relation() => {}
            None => self.leave(txn, row::table_prefix(table.place()))?,
        }
        self.used.remove(&table.id);
        self.names.retain(|_, id| *id != table.id);
        Ok(())
    }

    /// What was read has to be read anew: the transaction has gone back to a savepoint, and what it wrote may be gone; or its
    /// next statement sees another time. Leases stay, and so do gates.
    pub fn forget_read(&mut self) {
        self.whole = false;
        (self.schemas, self.comments, self.databases) = (None, None, None);
        self.used.retain(|_, used| used.lease.is_some());
        let used = &self.used;
        self.names.retain(|_, id| used.contains_key(id));
    }

    /// A statement is about to write by these tables' descriptors: those that are not leased must hold at the commit, at
    /// every level (C1). 40001 if somebody has locked one of them, who could not wait for this transaction (B7 of `gate`).
    pub async fn rely_on(&mut self, txn: &mut Txn, tables: &[(TableId, u64)]) -> SqlResult<()> {
        for &(id, _) in tables {
            let Some(used) = self.used.get_mut(&id) else { continue };
            if used.lease.is_some() || self.changing.contains(&id) {
                continue;
            }
            txn.rely_on(&keys::descriptor(self.database, id));
            // Behind the session's own gate there is nobody else's fence.
            if self.gated.contains(&id) {
                continue;
            }
            if !used.is_unfenced && Box::pin(gate::is_fenced(txn, id)).await.or_sql()? {
                let text =
                    format!("could not serialize access: \"{}\" has been locked", used.table.name);
                return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
            }
            used.is_unfenced = true;
            txn.rely_on(&keys::fence(id));
        }
        Ok(())
    }

    /// 40001 if one of its tables has been changed meanwhile, by somebody who could not wait for this transaction. That cannot commit
    /// any more; this is for what it comes upon beside it before, and takes for an error.
    pub(crate) async fn check_current(&self) -> SqlResult<()> {
        let used = self.used.iter().filter(|(id, _)| **id != ROLES && !self.changing.contains(id));
        let (keys, tables): (Vec<_>, Vec<_>) =
            used.map(|(id, used)| (keys::descriptor(self.database, *id), &used.table)).unzip();
        let mut beside = self.leases.db().begin(TxnOptions::default());
        for (table, now) in tables.into_iter().zip(beside.get_many(&keys).await.or_sql()?) {
            let now = now.map(|bytes| codec::decode_table(&bytes)).transpose()?;
            if now.is_none_or(|now| now.version != table.version) {
                let text =
                    format!("could not serialize access: \"{}\" has been changed", table.name);
                return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
            }
        }
        Ok(())
    }

    /// True iff reads at this time lie within all leases, as far as the transaction knows their ends.
    pub(crate) fn covers(&self, read_ts: Timestamp) -> bool {
        self.used.values().filter_map(|used| used.lease.as_ref()).all(|lease| read_ts < lease.end)
    }

    /// Sees to it that they do (C4). 40001 if one cannot be had for so long: its table has been changed, or may have been.
    pub(crate) async fn cover(&mut self, read_ts: Timestamp) -> SqlResult<()> {
        for Used { table, lease, .. } in self.used.values_mut() {
            let Some(lease) = lease.as_mut().filter(|lease| lease.end <= read_ts) else { continue };
            lease.end = lease.end.max(self.leases.extended(table).await.unwrap_or_default());
            if lease.end <= read_ts && !self.leases.env().mutation(Mutant::CommitPastSchemaLease) {
                return Err(sql_exec::from_txn(TxnError::DeadlineExceeded));
            }
        }
        Ok(())
    }

    /// The transaction is rolled back, and will not go on: no change waits for it any more.
    pub fn give_back(&mut self) {
        self.used.clear();
        self.names.clear();
    }

    /// Gives the commit its deadlines: the ends of the leases that the transaction relies on. Those that were renewed
    /// meanwhile count with their present end.
    pub async fn bind_commit(&mut self, txn: &mut Txn) -> SqlResult<()> {
        if let Some(presence) = &self.presence {
            presence.bind(txn, self.leases.env().clock.now())?;
        }
        for table in std::mem::take(&mut self.entered) {
            gate::open_with(txn, table)?;
        }
        for table in std::mem::take(&mut self.fenced) {
            txn.delete(keys::fence(table)).or_sql()?;
        }
        for used in self.used.values_mut() {
            let Some(lease) = &mut used.lease else { continue };
            if let Some(end) = self.leases.extended(&used.table).await {
                lease.end = lease.end.max(end);
            }
            if !self.leases.env().mutation(Mutant::CommitPastSchemaLease) {
                txn.commit_before(CommitDeadline::new(lease.end));
            }
        }
        self.committing = true;
        Ok(())
    }

    /// The commit's outcome is known: its time, or none if it has failed.
    pub fn commit_settled(&mut self, committed: Option<Timestamp>) {
        self.committing = false;
        let debris = std::mem::take(&mut self.debris);
        let Some(at) = committed else { return };
        self.leases.relied_on_at(at);
        for prefix in debris {
            debris::clear(&self.leases, prefix);
        }
    }
}

impl Drop for TxnCatalog {
    fn drop(&mut self) {
        if !self.committing {
            return;
        }
        for used in self.used.values() {
            if let Some(lease) = &used.lease {
                self.leases.doubt(&used.table, lease.end);
            }
        }
    }
}

/// The names that a table takes, with what has them. The primary key of a table without one has none.
fn names_of(table: &TableDescriptor) -> BTreeMap<QualifiedName, Object> {
    let named = |kind, name: &str, oid| {
        ((table.schema.clone(), name.to_owned()), Object { kind, oid, table: table.id })
    };
    // Those of a transition get their names at its end.
    let building = table.building.iter().filter(|_| table.layout.transition.is_none());
    let indexes = table.indexes.iter().chain(building).filter(|index| !index.name.is_empty());
    let indexes = indexes.map(|index| named(ObjectKind::Index, &index.name, index.oid));
    indexes.chain([named(table.object_kind(), &table.name, table.id.0)]).collect()
}

async fn find_name(
    txn: &mut Txn,
    database: DatabaseId,
    schema: &str,
    name: &str,
) -> SqlResult<Option<Object>> {
    match txn.get(keys::name(database, schema, name)).await.or_sql()? {
        Some(bytes) => codec::decode_object(&bytes).map(Some),
        None => Ok(None),
    }
}

/// Who there is, as far as others know; none as long as there is only the first role.
pub(crate) async fn roles_now(db: &Db) -> SqlResult<Option<Roles>> {
    let mut txn = db.begin(TxnOptions::default());
    match txn.get(keys::descriptor(DatabaseId::FIRST, ROLES)).await.or_sql()? {
        Some(bytes) => Ok(codec::decode_table(&bytes)?.roles),
        None => Ok(None),
    }
}

/// True iff there is a schema of this name, as far as others know.
pub(crate) async fn schema_exists(db: &Db, database: DatabaseId, name: &str) -> SqlResult<bool> {
    if system::exists(name) && name != system::PUBLIC {
        return Ok(true);
    }
    let mut txn = db.begin(TxnOptions::default());
    Ok(match find_name(&mut txn, database, "", name).await? {
        Some(made) => made.oid != DROPPED,
        None => name == system::PUBLIC,
    })
}

/// The descriptors of a database, as they are stored.
pub(crate) async fn descriptors_of(
    txn: &mut Txn,
    database: DatabaseId,
) -> SqlResult<Vec<TableDescriptor>> {
    let (start, end) = keys::descriptors(database);
    let rows = txn.scan(start, end, MAX_TABLES).await.or_sql()?;
    rows.iter().map(|row| codec::decode_table(&row.value)).collect()
}

/// The relations of a schema, by what has names there.
pub(super) async fn relations(
    txn: &mut Txn,
    database: DatabaseId,
    schema: &str,
) -> SqlResult<Vec<TableId>> {
    let (start, end) = keys::names_in(database, schema);
    let rows = txn.scan(start, end, MAX_TABLES).await.or_sql()?;
    let mut found = Vec::new();
    for row in rows {
        let object = codec::decode_object(&row.value)?;
        if object.kind.has_descriptor() {
            found.push(object.table);
        }
    }
    Ok(found)
}

//! Finds the rows whose meaning the new OIDs of a restore would change.
//!
//! RESTORE promises no OIDs, as `pg_restore` does not. Values of `regclass` and similar types follow
//! their objects, and `rekey` computes built-in expressions over those again. The statement reads the
//! source before it creates its job, and looks for rows that need more:
//!
//! - STORED-OIDS-1. An `oid` value that names a renumbered object and no large object stays, with a
//!   warning. So does a column of integers or text that consists only of such OIDs. Nothing says
//!   whether these are references or plain numbers.
//! - STORED-OIDS-2. If a row would belong to another partition, the partitions are detached.
//! - STORED-OIDS-3. If a user's function has computed a stored value from a changing OID, a job runs it
//!   again (`recomputation`).

use std::collections::{BTreeSet, VecDeque};

use sql_catalog::descriptor::definition::map_oid_constants;
use sql_catalog::descriptor::family::{Bound, BoundValue, KeySource, Strategy};
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_catalog::system::LARGE_OBJECT_HEADERS;
use sql_exec::large_object::{last_number, span};
use sql_parse::mentions_column;
use sql_rows::large::{Chunks, Loader};
use sql_rows::{Spans, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType};
use txn::version::Gate;

use crate::errors::{listed, refused, warning};
use crate::recomputation::stale_columns;
use crate::rewrite::{Rewriter, allocated_id, holds};
use crate::selection::{self, Descriptors};
use crate::source::Source;
use crate::spans;

/// A scan of a backup passes this many needless pages before it seeks, which downloads files again.
const PAGES_BEFORE_SEEK: usize = 16;

/// The mapping from old to new OIDs.
struct Renumbering<'r> {
    rewriter: &'r Rewriter,
    /// The OIDs of the source's large objects that equal those of renumbered objects.
    large_objects: BTreeSet<u32>,
}

impl Renumbering<'_> {
    fn changes(&self, oid: u32) -> bool {
        self.rewriter.mapped(oid) != oid
    }

    /// True if a plain number is the OID of a renumbered object. The OIDs of old constraints fill
    /// whole blocks of numbers, and do not count.
    fn is_reference(&self, number: u32) -> bool {
        self.changes(number) && allocated_id(number).1 <= 1
    }

    fn changes_constant(&self, text: &str) -> bool {
        let mut changes = false;
        map_oid_constants(text, |ty, oid| {
            changes |= ty.is_named() && self.changes(oid);
            None
        });
        changes
    }
}

/// True if `test` accepts one of the OIDs within a value, given its type.
fn any_oid(ty: SqlType, value: &Datum, test: &dyn Fn(SqlType, u32) -> bool) -> bool {
    match (ty.underlying(), value) {
        (ty, Datum::Oid(oid)) => test(ty, *oid),
        (_, Datum::Array(values)) if let Some(element) = ty.element() => {
            values.iter().any(|value| any_oid(element, value, test))
        }
        (SqlType::Composite(ty), Datum::Record(values)) => {
            let ty = ty.get();
            ty.fields.iter().zip(values.iter()).any(|(field, value)| any_oid(field.ty, value, test))
        }
        _ => false,
    }
}

fn number_in(value: &Datum) -> Option<u32> {
    match value {
        Datum::Text(text) => text.parse().ok(),
        Datum::Numeric(number) => number.to_string().parse().ok(),
        value => value.as_i64()?.try_into().ok(),
    }
}

/// What a matching value means.
#[derive(Clone, Copy)]
enum Fault<'t> {
    /// STORED-OIDS-1.
    Number,
    /// STORED-OIDS-2, with the partitioned table.
    Partition(&'t TableDescriptor),
    /// STORED-OIDS-3.
    Function,
}

enum Test {
    /// The table has a row.
    AnyRow,
    /// A value has an `oid` that names a renumbered object.
    PlainOid,
    /// A value has a `regclass` or similar part that changes.
    Changes,
    /// A value compares differently with one of these bounds afterwards.
    Reordered(Vec<u32>),
    /// All values are OIDs of renumbered objects. The flag is set once there is one.
    OnlyOids(bool),
}

/// A question about a column that the rows read so far have not answered.
struct Watch<'t> {
    column: &'t ColumnDescriptor,
    test: Test,
    fault: Fault<'t>,
}

impl Watch<'_> {
    /// Returns whether the column has the fault, if this value decides that.
    fn decide(&mut self, value: &Datum, oids: &Renumbering<'_>) -> Option<bool> {
        let ty = self.column.ty;
        let is_found = match &mut self.test {
            Test::AnyRow => true,
            Test::PlainOid => any_oid(ty, value, &|ty, oid| {
                ty == SqlType::Oid && oids.is_reference(oid) && !oids.large_objects.contains(&oid)
            }),
            Test::Changes => any_oid(ty, value, &|ty, oid| ty.is_named() && oids.changes(oid)),
            Test::Reordered(bounds) => any_oid(ty, value, &|_, oid| {
                let new = |oid: u32| oids.rewriter.mapped(oid);
                bounds.iter().any(|bound| oid.cmp(bound) != new(oid).cmp(&new(*bound)))
            }),
            Test::OnlyOids(_) if value.is_null() => false,
            Test::OnlyOids(has_one) => {
                *has_one = number_in(value).is_some_and(|number| oids.is_reference(number));
                return (!*has_one).then_some(false);
            }
        };
        is_found.then_some(true)
    }
}

/// A table with its open questions.
struct Watched<'t> {
    table: &'t TableDescriptor,
    watches: Vec<Watch<'t>>,
}

/// A column with a fault.
struct Finding<'t> {
    table: &'t TableDescriptor,
    column: &'t ColumnDescriptor,
    fault: Fault<'t>,
}

/// Returns the partitioned tables above a table, the nearest first.
fn ancestors<'t>(
    all: &'t Descriptors,
    table: &'t TableDescriptor,
) -> impl Iterator<Item = &'t TableDescriptor> {
    let parent = move |table: &'t TableDescriptor| {
        let id = table.family.parents.first().filter(|_| table.family.is_partition)?;
        all.get(id)?.relation().map(|parent| &**parent)
    };
    std::iter::successors(parent(table), move |table| parent(table))
}

/// Returns the questions about the columns that an expression reads.
fn inputs<'t>(
    table: &'t TableDescriptor,
    text: &str,
    fault: Fault<'t>,
    oids: &Renumbering<'_>,
) -> Vec<Watch<'t>> {
    if oids.changes_constant(text) {
        let first = table.columns.first();
        return Vec::from_iter(first.map(|column| Watch { column, test: Test::AnyRow, fault }));
    }
    let mut watches = Vec::new();
    for column in table.columns.iter().filter(|it| mentions_column(text, &it.name)) {
        match table.generation(column) {
            // A generated column reads no other generated one, so this recursion has two levels.
            Some(own) if own != text => watches.extend(inputs(table, &own, fault, oids)),
            _ if holds(column.ty, &SqlType::is_named) => {
                watches.push(Watch { column, test: Test::Changes, fault });
            }
            _ => {}
        }
    }
    watches
}

/// Returns the questions of STORED-OIDS-2 for one level of partitioning.
fn partition_watches<'t>(
    table: &'t TableDescriptor,
    parent: &'t TableDescriptor,
    oids: &Renumbering<'_>,
) -> Vec<Watch<'t>> {
    let mut watches = Vec::new();
    let fault = Fault::Partition(parent);
    let Some(by) = &parent.family.partitioning else { return watches };
    for (at, part) in by.key.iter().enumerate() {
        let name = match &part.of {
            KeySource::Expression(text) => {
                watches.extend(inputs(table, text, fault, oids));
                continue;
            }
            // The values of a list change together with those of the rows.
            _ if by.strategy == Strategy::List || !holds(part.ty, &SqlType::is_named) => continue,
            KeySource::Column(id) => parent.position(*id).map(|it| &parent.columns[it].name),
        };
        let mut test = Test::Changes;
        if by.strategy == Strategy::Range && part.ty.is_named() {
            let edges = parent.family.children.iter().filter_map(|child| match &child.bound {
                Some(Bound::Range(from, to)) => Some([from.get(at), to.get(at)]),
                _ => None,
            });
            let bounds = edges.flatten().filter_map(|edge| match edge {
                Some(BoundValue::Value(Datum::Oid(oid))) => Some(*oid),
                _ => None,
            });
            test = Test::Reordered(bounds.collect());
        }
        let column = table.columns.iter().find(|it| Some(&it.name) == name);
        watches.extend(column.map(|column| Watch { column, test, fault }));
    }
    watches
}

fn watched<'t>(
    all: &'t Descriptors,
    table: &'t TableDescriptor,
    oids: &Renumbering<'_>,
) -> Watched<'t> {
    let mut watches = Vec::new();
    for column in table.columns.iter().filter(|it| !it.hidden && it.generated.is_none()) {
        let test = match column.ty.base() {
            _ if holds(column.ty, &|ty| ty == SqlType::Oid) => Test::PlainOid,
            SqlType::Int4 | SqlType::Int8 | SqlType::Numeric(_) => Test::OnlyOids(false),
            SqlType::Text | SqlType::Varchar(_) => Test::OnlyOids(false),
            _ => continue,
        };
        watches.push(Watch { column, test, fault: Fault::Number });
    }
    for parent in ancestors(all, table) {
        watches.extend(partition_watches(table, parent, oids));
    }
    for text in stale_columns(table).into_iter().filter_map(|column| table.generation(column)) {
        watches.extend(inputs(table, &text, Fault::Function, oids));
    }
    Watched { table, watches }
}

impl<'t> Watched<'t> {
    async fn visit(
        &mut self,
        (source, oids): (&Source<'_>, &Renumbering<'_>),
        stored: &[u8],
        found: &mut Vec<Finding<'t>>,
    ) -> SqlResult<()> {
        let table = self.table;
        let mut loaded = None;
        let ids = |watches: &[Watch<'_>]| -> Vec<ColumnId> {
            watches.iter().map(|watch| watch.column.id).collect()
        };
        if row::is_partial(stored) {
            // A value that is stored apart from its row is too long to be a number.
            self.watches.retain(|watch| {
                let keys = || Loader::new(table, Some(&[watch.column.id])).keys(stored);
                !matches!(watch.test, Test::OnlyOids(_)) || keys().is_ok_and(|it| it.is_empty())
            });
            let loader = Loader::new(table, Some(&ids(&self.watches)));
            let ranges = loader.keys(stored)?.into_iter().map(|key| key.clone()..row::after(&key));
            let ranges = spans::merged(ranges.collect());
            let mut chunks = Chunks::new();
            if !ranges.is_empty() {
                let mut scan = source.scan(ranges).await?;
                while let Some(page) = scan.next_page().await? {
                    chunks.extend(page.to_vec().into_iter().map(|it| (it.key, it.value)));
                }
            }
            loaded = Some(loader.assemble(stored, &chunks)?);
        }
        let stored = loaded.as_deref().unwrap_or(stored);
        let mut values = row::decode_wanted(table, &ids(&self.watches), stored)?.into_iter();
        self.watches.retain_mut(|watch| {
            let decision = values.next().and_then(|value| watch.decide(&value, oids));
            if decision == Some(true) {
                found.push(Finding { table, column: watch.column, fault: watch.fault });
            }
            decision.is_none()
        });
        Ok(())
    }

    /// Returns the findings that needed all rows.
    fn end(self) -> impl Iterator<Item = Finding<'t>> {
        let open = self.watches.into_iter().filter(|it| matches!(it.test, Test::OnlyOids(true)));
        open.map(move |Watch { column, fault, .. }| Finding { table: self.table, column, fault })
    }
}

/// Reads each table until its questions are answered. For most that takes one row.
async fn search<'t>(
    (source, oids): (&Source<'_>, &Renumbering<'_>),
    mut tables: Vec<Watched<'t>>,
    is_whole: bool,
) -> SqlResult<Vec<Finding<'t>>> {
    let mut found = Vec::new();
    // The spans of the tables with open questions, each with its table's position.
    let mut unread = VecDeque::new();
    for (at, watched) in tables.iter().enumerate() {
        unread.extend(Spans::of_rows(watched.table).into_iter().map(|span| (span, at)));
    }
    unread.make_contiguous().sort_by(|a, b| a.0.start.cmp(&b.0.start));
    'seek: while let Some(((first, _), (last, _))) = unread.front().zip(unread.back()) {
        // One scan of a database is faster than a scan of each small table.
        let ranges = match is_whole {
            true => vec![first.start.clone()..last.end.clone()],
            false => unread.iter().map(|(span, _)| span.clone()).collect(),
        };
        let mut scan = source.scan(spans::merged(ranges)).await?;
        let mut needless = 0;
        while let Some(page) = scan.next_page().await? {
            for (key, value) in page.iter() {
                while unread.pop_front_if(|(span, _)| span.end[..] <= *key).is_some() {}
                let Some(&(ref span, at)) = unread.front() else { break 'seek };
                if span.start[..] <= *key {
                    needless = 0;
                    tables[at].visit((source, oids), value, &mut found).await?;
                    if tables[at].watches.is_empty() {
                        unread.retain(|(_, table)| *table != at);
                    }
                }
            }
            source.engine.env.pace().await;
            let Some((next, _)) = unread.front() else { break 'seek };
            if page.last_key().is_some_and(|key| *key < next.start[..]) {
                needless += 1;
                if source.is_cluster() || needless > PAGES_BEFORE_SEEK {
                    continue 'seek;
                }
            }
        }
        break;
    }
    found.extend(tables.into_iter().flat_map(Watched::end));
    found.sort_by_key(|finding| finding.table.place());
    Ok(found)
}

impl Finding<'_> {
    fn column_name(&self) -> String {
        let names = [&self.table.schema, &self.table.name, &self.column.name];
        names.map(|name| quoted_identifier(name)).join(".")
    }
}

/// Returns the OIDs of the source's large objects that are also those of renumbered objects.
async fn large_objects(
    source: &Source<'_>,
    (all, rewriter): (&Descriptors, &Rewriter),
) -> SqlResult<BTreeSet<u32>> {
    let databases = BTreeSet::from_iter(all.values().map(|object| object.database));
    let headers = databases.into_iter().map(|it| span(it, LARGE_OBJECT_HEADERS, None));
    let mut scan = source.scan(spans::merged(headers.collect())).await?;
    let mut oids = BTreeSet::new();
    while let Some(page) = scan.next_page().await? {
        for (key, _) in page.iter() {
            let (_, oid) = last_number(key)?;
            oids.extend((rewriter.mapped(oid) != oid).then_some(oid));
        }
    }
    Ok(oids)
}

/// What the restored rows need.
#[derive(Default)]
pub(crate) struct Treatment {
    pub(crate) warnings: Vec<SqlError>,
    /// The old IDs of the tables whose partitions to detach (STORED-OIDS-2).
    pub(crate) detached: Vec<u32>,
    /// STORED-OIDS-3 applies.
    pub(crate) needs_recomputation: bool,
}

/// Checks the rows of the restored objects `all`, whose new OIDs `rewriter` has. They are whole
/// databases if `is_whole`.
pub(crate) async fn check(
    source: &Source<'_>,
    (all, rewriter): (&Descriptors, &Rewriter),
    is_whole: bool,
) -> SqlResult<Treatment> {
    let mut oids = Renumbering { rewriter, large_objects: BTreeSet::new() };
    let stored = selection::relations(all).filter(|it| it.is_stored() && !it.is_partitioned());
    let mut tables = Vec::from_iter(stored.map(|table| watched(all, table, &oids)));
    tables.retain(|it| !it.watches.is_empty());
    if tables.iter().flat_map(|it| &it.watches).any(|it| matches!(it.test, Test::PlainOid)) {
        oids.large_objects = large_objects(source, (all, rewriter)).await?;
    }
    let found = Box::pin(search((source, &oids), tables, is_whole)).await?;
    let mut treatment = Treatment::default();
    let mut kept = Vec::new();
    for finding in &found {
        match finding.fault {
            Fault::Number => kept.push(finding.column_name()),
            Fault::Function => treatment.needs_recomputation = true,
            Fault::Partition(parent) if treatment.detached.contains(&parent.id.0) => {}
            Fault::Partition(parent) => {
                check_detachable(source, all, parent)?;
                treatment.detached.push(parent.id.0);
                let text = format!("the partitions of table \"{}\" are detached", parent.name);
                treatment
                    .warnings
                    .push(warning(text).hint("Create new ones, and insert the rows again."));
            }
        }
    }
    if !kept.is_empty() {
        treatment
            .warnings
            .push(warning(format!("these columns keep the old OIDs: {}", listed(&kept))));
    }
    Ok(treatment)
}

fn check_detachable(
    source: &Source<'_>,
    all: &Descriptors,
    parent: &TableDescriptor,
) -> SqlResult<()> {
    // A node that does not know `RestorePlan::detached` would leave the partitions in place.
    source.engine.env.version.require(Gate::Calls5).map_err(|error| refused(error.to_string()))?;
    let is_bound =
        |table: &TableDescriptor| !table.references.is_empty() || table.has_global_keys();
    if is_bound(parent) || ancestors(all, parent).any(is_bound) {
        let text = format!(
            "cannot detach the partitions of table \"{}\", which has a global or referenced key",
            parent.name
        );
        return Err(refused(text).hint("Restore the partitions and the other tables by name."));
    }
    Ok(())
}

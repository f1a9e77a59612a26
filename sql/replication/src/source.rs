//! How the stored rows of one table version become a plugin's tuples.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use sql_catalog::CatalogView;
use sql_catalog::descriptor::layout::XMIN;
use sql_catalog::descriptor::publication::{Action, Actions, Published, ReplicaIdentity};
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, IndexDescriptor, TableDescriptor};
use sql_catalog::function::EvalContext;
use sql_exec::scalar::{self, NoCatalog};
use sql_plan::Expr;
use sql_planner::bind::{Environment, bind_any};
use sql_rows::Row;
use sql_rows::row::{self, RowDecoder};
use sql_values::error::{SqlError, SqlResult};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::{Datum, Held, SqlType, TextFormat, tid};

/// The work units that a filter or a name may take for one row.
const MAX_WORK: u32 = 1 << 30;

/// What the evaluation and the output of values depend on.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) catalog: &'a dyn CatalogView,
    pub(crate) format: &'a TextFormat,
    pub(crate) pool: &'a Pool,
}

impl Context<'_> {
    fn evaluate<T>(&self, run: impl FnOnce(EvalContext<'_>) -> T) -> T {
        let functions = sql_functions::registry();
        let interrupt = Interrupt::bounded(MAX_WORK);
        let result = run(EvalContext::detached(functions, self.catalog, &interrupt, self.pool));
        self.pool.set_scratch(0);
        result
    }
}

/// A column in the output.
pub(crate) struct Field {
    /// Its ID in [`Source::relation`].
    pub(crate) id: ColumnId,
    pub(crate) ty: SqlType,
    /// Its position in a decoded row.
    pub(crate) at: usize,
    /// It belongs to the replica identity.
    pub(crate) is_key: bool,
    /// Its values are OIDs, whose text is a name.
    shows_names: bool,
}

impl Field {
    /// Appends a value that is not NULL as text.
    pub(crate) fn write_text(
        &self,
        value: &Datum,
        cx: &Context<'_>,
        out: &mut String,
    ) -> SqlResult<()> {
        let named = match self.shows_names {
            true => cx.evaluate(|eval| sql_functions::with_names(&eval, self.ty, value))?,
            false => None,
        };
        named.as_ref().unwrap_or(value).write_text(self.ty, cx.format, out);
        Ok(())
    }
}

/// The kind of a replica identity.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Identity {
    Nothing,
    Key,
    Full,
}

/// A row change with decoded rows. An old row has only the columns of [`Source::decode_old`].
#[derive(Clone, Copy)]
pub(crate) enum RowChange<'r> {
    Insert(&'r [Datum]),
    /// The old and the new row.
    Update(&'r [Datum], &'r [Datum]),
    Delete(&'r [Datum]),
}

/// Buffers that are reused for each message.
#[derive(Default)]
pub(crate) struct Buffers {
    pub(crate) message: BytesMut,
    pub(crate) text: String,
}

/// The columns of a unique or exclusion constraint.
pub(crate) struct Constraint {
    /// Each column's position in a decoded row, its type, and whether NULL exempts the row.
    parts: Vec<(usize, SqlType, bool)>,
    pub(crate) is_exclusion: bool,
    /// In a partition, the OID of the parent's index.
    pub(crate) parent: Option<u32>,
}

impl Constraint {
    pub(crate) fn may_differ(&self, old: &[Datum], new: &[Datum]) -> bool {
        self.parts.iter().any(|(at, ..)| old[*at] != new[*at])
    }

    /// Returns a row's unique value as a key, unless the row is exempt.
    pub(crate) fn value(&self, row: &[Datum]) -> SqlResult<Option<Vec<u8>>> {
        let mut key = Vec::new();
        for (at, ty, null_exempts) in &self.parts {
            if *null_exempts && row[*at].is_null() {
                return Ok(None);
            }
            row::encode_key_datum(&mut key, *ty, &row[*at], false)?;
        }
        Ok(Some(key))
    }
}

/// The schema messages that describe one relation.
pub(crate) struct Description {
    pub(crate) relation: u32,
    pub(crate) messages: Vec<Bytes>,
}

/// One version of a table whose changes are sent.
pub(crate) struct Source {
    /// The descriptor that decodes the rows.
    pub(crate) table: Arc<TableDescriptor>,
    /// The relation that the changes appear as: `table`, or a partitioned ancestor.
    pub(crate) relation: Arc<TableDescriptor>,
    pub(crate) actions: Actions,
    pub(crate) identity: Identity,
    pub(crate) fields: Vec<Field>,
    pub(crate) constraints: Vec<Constraint>,
    /// What a subscriber must know before a change. The plugin fills it.
    pub(crate) descriptions: Vec<Description>,
    /// The text before each field's value. The plugin fills it.
    pub(crate) labels: Vec<String>,
    /// The filters of inserts, updates and deletes, whose parameters are a decoded row.
    filters: Vec<Option<(Expr, Held)>>,
    old: RowDecoder,
    new: RowDecoder,
}

/// The columns of a decoded row.
struct Decoded(Vec<ColumnId>);

impl Decoded {
    fn position(&mut self, id: ColumnId) -> usize {
        self.0.iter().position(|known| *known == id).unwrap_or_else(|| {
            self.0.push(id);
            self.0.len() - 1
        })
    }
}

impl Source {
    /// Describes `table`, which is `current` or a version that `current` replaced within its own
    /// transaction. Without `published`, all columns and actions are sent.
    pub(crate) fn new(
        (table, current): (&Arc<TableDescriptor>, &TableDescriptor),
        relation: &Arc<TableDescriptor>,
        published: Option<&Published>,
    ) -> SqlResult<Source> {
        // A partition's columns have the names of its ancestor's, but other IDs.
        let own = |column: &ColumnDescriptor| match relation.id == table.id {
            true => Ok(column.id),
            false => current
                .counterpart(column)
                .map(|at| current.columns[at].id)
                .ok_or_else(|| SqlError::internal("a partition lacks a column of its ancestor")),
        };
        let mut decoded = Decoded(vec![XMIN]);

        let mut filters = Vec::new();
        for action in [Action::Insert, Action::Update, Action::Delete] {
            let text = published.and_then(|published| published.filter(action));
            let mut filter = text.map(|text| bind_filter(text, relation)).transpose()?;
            if let Some((expr, _)) = &mut filter {
                let mut slots = BTreeMap::new();
                expr.map_slots(&mut |slot, ty| {
                    slots.insert(slot, 0);
                    Expr::Slot(slot, ty)
                });
                for (slot, at) in &mut slots {
                    *at = decoded.position(own(&relation.columns[*slot])?);
                }
                expr.map_slots(&mut |slot, ty| Expr::Param(slots[&slot], ty));
            }
            filters.push(filter);
        }
        let constraints = constraints(table, &mut decoded);

        // A partitioned table may lack the identity that its partitions have.
        let is_own = matches!(relation.identity(), ReplicaIdentity::Nothing);
        let identity = if is_own { table.identity() } else { relation.identity() };
        let is_sent = |column: &&ColumnDescriptor| {
            published.map_or(!column.hidden, |published| published.columns.contains(&column.id))
        };
        let mut sent = Vec::new();
        for column in relation.columns.iter().filter(is_sent) {
            let id = own(column)?;
            let is_key = identity.has_column(if is_own { id } else { column.id });
            if is_key {
                decoded.position(id);
            }
            sent.push((column, id, is_key));
        }
        let old = RowDecoder::new(table, &decoded.0);
        let field = |(column, id, is_key): (&ColumnDescriptor, ColumnId, bool)| {
            let ty = table.position(id).map_or(column.ty, |at| table.columns[at].ty);
            let at = decoded.position(id);
            let shows_names = ty.may_show_names();
            Field { id: column.id, ty, at, is_key, shows_names }
        };
        let fields = sent.into_iter().map(field).collect();
        Ok(Source {
            table: table.clone(),
            relation: relation.clone(),
            actions: published.map_or(Actions::ALL, |published| published.actions),
            identity: match identity {
                ReplicaIdentity::Nothing => Identity::Nothing,
                ReplicaIdentity::Index(_) => Identity::Key,
                ReplicaIdentity::Full => Identity::Full,
            },
            fields,
            constraints,
            descriptions: Vec::new(),
            labels: Vec::new(),
            filters,
            old,
            new: RowDecoder::new(table, &decoded.0),
        })
    }

    /// Decodes the columns of the identity, the constraints and the filters.
    pub(crate) fn decode_old(&self, stored: &[u8], row: &mut Row) -> SqlResult<()> {
        row.clear();
        self.old.append(stored, row)
    }

    /// Decodes the columns of [`Source::decode_old`], followed by the other fields.
    pub(crate) fn decode_new(&self, stored: &[u8], row: &mut Row) -> SqlResult<()> {
        row.clear();
        self.new.append(stored, row)
    }

    /// Returns whether a row passes the filter of an action.
    pub(crate) fn admits(
        &self,
        action: Action,
        row: &[Datum],
        cx: &Context<'_>,
    ) -> SqlResult<bool> {
        let Some((filter, _)) = &self.filters[action as usize] else { return Ok(true) };
        Ok(cx.evaluate(|eval| scalar::evaluate(filter, eval, row))? == Datum::Bool(true))
    }

    /// Returns whether an update must carry the old row's identity.
    pub(crate) fn sends_old(&self, old: &[Datum], new: &[Datum]) -> bool {
        self.identity == Identity::Full
            || self.fields.iter().any(|field| field.is_key && old[field.at] != new[field.at])
    }

    /// Returns whether a row was only written again, by a job or an amendment. Takes each version in
    /// its stored and its decoded form.
    pub(crate) fn is_rewritten(
        &self,
        (old_stored, old): (&[u8], &[Datum]),
        (new_stored, new): (&[u8], &[Datum]),
    ) -> SqlResult<bool> {
        // Only an UPDATE stores a new `xmin`. PostgreSQL sends it even if it changes no value.
        if matches!(new[0], Datum::Oid(xmin) if xmin & tid::DIGEST_BIT == 0) && new[0] != old[0] {
            return Ok(false);
        }
        let visible = self.table.columns.iter().filter(|column| !column.hidden);
        let visible: Vec<ColumnId> = visible.map(|column| column.id).collect();
        // Equal values may differ in their text, as 1.0 and 1.00 do.
        let exact = |stored| -> SqlResult<Vec<Bytes>> {
            row::decode_wanted(&self.table, &visible, stored)?
                .iter()
                .map(row::encode_datum)
                .collect()
        };
        Ok(exact(old_stored)? == exact(new_stored)?)
    }
}

fn bind_filter(text: &str, relation: &Arc<TableDescriptor>) -> SqlResult<(Expr, Held)> {
    let environment = Environment {
        catalog: &NoCatalog,
        functions: sql_functions::registry(),
        parameters: &[],
        arguments: None,
        keeps_calls: true,
    };
    let (expr, types) =
        Held::collect(|| bind_any(&sql_parse::parse_expression(text)?, relation, &environment));
    Ok((expr?, types))
}

fn constraints(table: &TableDescriptor, decoded: &mut Decoded) -> Vec<Constraint> {
    let enforced =
        table.indexes.iter().filter(|index| index.demands_unique() || index.is_exclusion());
    let constraint = |index: &IndexDescriptor| {
        let parts = index.key.iter().enumerate().filter_map(|(at, (id, _))| {
            let ty = table.columns[table.position(*id)?].ty;
            Some((decoded.position(*id), ty, index.sets_apart(at)))
        });
        Constraint {
            parts: parts.collect(),
            is_exclusion: index.is_exclusion(),
            parent: index.parent,
        }
    };
    enforced.map(constraint).collect()
}

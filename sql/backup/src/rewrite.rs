//! Replaces the object and role IDs in a descriptor.
//!
//! Every struct is taken apart without `..`, so a new field does not compile until it is handled
//! here. If it holds IDs, types, values or bound SQL, pass it to the matching method of
//! [`Rewriter`]; otherwise bind it to `_`. The same traversal finds an object's dependencies.

use std::collections::{BTreeMap, BTreeSet};

use sql_catalog::descriptor::cast::{self, Conversion, UserCast};
use sql_catalog::descriptor::definition::{
    FIRST_USER_OID, ObjectRef, map_oid_constants, map_references,
};
use sql_catalog::descriptor::event_trigger::EventTrigger;
use sql_catalog::descriptor::family::{
    Bound, BoundValue, Child, Family, KeyPart, KeySource, Partitioning,
};
use sql_catalog::descriptor::foreign_key::{ForeignKeyDescriptor, ReferenceDescriptor};
use sql_catalog::descriptor::layout::Layout;
use sql_catalog::descriptor::operator::OperatorDescriptor;
use sql_catalog::descriptor::policy::{Policy, RowSecurity};
use sql_catalog::descriptor::publication::{Publication, PublicationEntry, PublishedSchema};
use sql_catalog::descriptor::rights::{Grant, Rights, TableRights};
use sql_catalog::descriptor::routine::{AggregateDescriptor, Parameter, RoutineDescriptor};
use sql_catalog::descriptor::sequence::SequenceDescriptor;
use sql_catalog::descriptor::statistics_object::StatisticsObject;
use sql_catalog::descriptor::subobject::short_owner;
use sql_catalog::descriptor::text_search::{SearchDictionary, SearchObject};
use sql_catalog::descriptor::trigger::TriggerDescriptor;
use sql_catalog::descriptor::view::{ViewDescriptor, ViewName};
use sql_catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, Descriptor, Header, IndexDescriptor, ObjectDefinition,
    RelationKind, TableDescriptor, TableId, table_of_row_type,
};
use sql_catalog::function::{Callable, ParamType};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{
    CollationDef, CompositeType, Datum, Derivation, DomainCheck, DomainType, EnumType, Handle,
    Identity, Loaded, NamedCollation, RangeType, SqlType, UserType,
};

/// Returns the allocated ID behind an OID, and the number of bits by which it is shifted there.
pub(crate) fn allocated_id(oid: u32) -> (u32, u32) {
    match (table_of_row_type(oid), short_owner(oid)) {
        (Some((table, _)), _) => (table, 1),
        (_, Some(table)) => (table, 10),
        _ => (oid, 0),
    }
}

/// Returns the IDs in a descriptor: its own, its parts', its dependencies' and its roles'.
pub(crate) fn ids_in(table: &Descriptor) -> SqlResult<BTreeSet<u32>> {
    let mut rewriter = Rewriter::default();
    rewriter.descriptor(&mut table.clone())?;
    Ok(rewriter.seen)
}

/// Returns whether a type, or one of its elements or fields, is one that `is_wanted` accepts.
pub(crate) fn holds(ty: SqlType, is_wanted: &dyn Fn(SqlType) -> bool) -> bool {
    match (ty.element(), ty.underlying()) {
        (Some(element), _) => holds(element, is_wanted),
        (None, SqlType::Composite(ty)) => {
            ty.get().fields.iter().any(|field| holds(field.ty, is_wanted))
        }
        (None, ty) => is_wanted(ty),
    }
}

#[derive(Default)]
pub(crate) struct Rewriter {
    /// New IDs by old ID. Others stay. Roles and objects take their IDs from one counter.
    pub(crate) ids: BTreeMap<u32, u32>,
    /// Existing enums that replace the backup's, by old OID.
    pub(crate) enums: BTreeMap<u32, Handle<EnumType>>,
    /// The old IDs of the user-defined objects that were met outside values.
    pub(crate) seen: BTreeSet<u32>,
    /// No ID changes, so no row needs to be decoded.
    pub(crate) keeps_ids: bool,
}

impl Rewriter {
    pub(crate) fn mapped(&self, oid: u32) -> u32 {
        let (old, shift) = allocated_id(oid);
        self.ids.get(&old).map_or(oid, |new| (oid - (old << shift)) | (new << shift))
    }

    /// Returns whether values of a type follow the objects that they name, as those of `regclass` do.
    pub(crate) fn changes(&self, ty: SqlType) -> bool {
        !self.keeps_ids && holds(ty, &|ty| ty.is_named() || ty.is_search_object())
    }

    pub(crate) fn id(&mut self, oid: &mut u32) {
        self.seen.extend(Some(allocated_id(*oid).0).filter(|id| *id >= FIRST_USER_OID));
        *oid = self.mapped(*oid);
    }

    fn each<'a>(&mut self, oids: impl IntoIterator<Item = &'a mut u32>) {
        oids.into_iter().for_each(|oid| self.id(oid));
    }

    fn sql<'a>(&mut self, texts: impl IntoIterator<Item = &'a mut String>) {
        for text in texts {
            let renamed = map_references(text, |mut object, label| {
                let ObjectRef { descriptor: TableId(descriptor), routine } = &mut object;
                self.each(routine.iter_mut().chain([descriptor]));
                Some(format!("{}.{label}", object.qualifier()))
            });
            let rewritten = map_oid_constants(&renamed, |_, mut oid| {
                self.id(&mut oid);
                Some(oid.to_string())
            });
            *text = rewritten;
        }
    }

    pub(crate) fn value(&self, ty: SqlType, value: &Datum) -> SqlResult<Datum> {
        Ok(match (ty.underlying(), value) {
            (ty, Datum::Oid(oid)) if self.changes(ty) => Datum::Oid(self.mapped(*oid)),
            (ty, Datum::Array(values)) if let Some(element) = ty.element() => {
                Datum::Array(values.map(|value| self.value(element, value))?)
            }
            (SqlType::Composite(ty), Datum::Record(values)) => {
                let ty = ty.get();
                let fields = ty.fields.iter().zip(values.iter());
                let fields = fields.map(|(field, value)| self.value(field.ty, value));
                ty.row(fields.collect::<SqlResult<_>>()?)
            }
            _ => value.clone(),
        })
    }

    pub(crate) fn descriptor(&mut self, descriptor: &mut Descriptor) -> SqlResult<()> {
        if let Some(table) = descriptor.relation_mut() {
            self.relation(table)?;
        }
        if let Some(definition) = descriptor.definition_mut() {
            self.definition(definition)?;
        }
        if let Some(types) = descriptor.cast().map(|cast| cast.types) {
            descriptor.name = cast::descriptor_name(types);
        }
        let has_routines = descriptor.is_routine_group();
        let Header {
            id: TableId(id),
            version: _,
            // The caller chooses the database.
            database: _,
            schema: _,
            name: _,
            rights: TableRights { own, parts },
            types: _,
            format: _,
            subobject_oids,
        } = &mut **descriptor;
        self.id(id);
        self.each(subobject_oids.values_mut());
        self.rights(own);
        for (mut part, mut rights) in std::mem::take(parts) {
            // The parts of a relation are column numbers.
            if has_routines {
                self.id(&mut part);
            }
            self.rights(&mut rights);
            parts.insert(part, rights);
        }
        Ok(())
    }

    fn relation(&mut self, table: &mut TableDescriptor) -> SqlResult<()> {
        let TableDescriptor {
            header: _,
            kind,
            columns,
            indexes,
            // `selection` removes unfinished schema changes.
            building: _,
            layout:
                Layout {
                    moved: _,
                    is_widened: _,
                    transition: _,
                    change_logs: _,
                    is_recorded: _,
                    next_hidden: _,
                    stale: _,
                },
            // The caller chooses the database.
            locale: _,
            checks,
            foreign_keys,
            references,
            family,
            triggers,
            disabled_foreign_keys,
            persistence: _,

            row_security: RowSecurity { is_enabled: _, is_forced: _, policies },

            next_column: _,
            next_index: _,
            options: _,
            clustered_index,
            replica_identity: _,
            replica_index,
            publications,
        } = table;

        self.kind(kind)?;

        columns.iter_mut().try_for_each(|column| self.column(column))?;
        indexes.iter_mut().for_each(|index| self.index(index));
        checks.iter_mut().for_each(|check| self.check(check));
        foreign_keys.iter_mut().for_each(|key| self.foreign_key(key));
        for ReferenceDescriptor { oid, table: TableId(table), columns: _ } in references {
            self.each([oid, table]);
        }
        self.family(family)?;
        triggers.iter_mut().for_each(|trigger| self.trigger(trigger));
        self.each(disabled_foreign_keys.iter_mut().chain(clustered_index).chain(replica_index));
        for Policy { oid, name: _, command: _, is_permissive: _, roles, conditions } in policies {
            self.each(roles.iter_mut().chain([oid]));
            conditions.iter_mut().flatten().for_each(|condition| self.view(condition));
        }
        for PublicationEntry { oid, publication, columns: _, filter, filter_columns: _ } in
            publications
        {
            self.each([oid, publication]);
            self.sql(filter);
        }

        Ok(())
    }

    fn kind(&mut self, kind: &mut RelationKind) -> SqlResult<()> {
        match kind {
            RelationKind::Table => {}
            RelationKind::Sequence(SequenceDescriptor {
                ty: _,
                start: _,
                increment: _,
                min: _,
                max: _,
                cache: _,
                cycle: _,
                is_with_data: _,
                owner,
            }) => self.each(owner.as_mut().map(|owner| &mut owner.table.0)),
            RelationKind::View(view) | RelationKind::MaterializedView(view) => self.view(view),
            RelationKind::Virtual => {
                return Err(SqlError::internal("a system table cannot be restored"));
            }
        }
        Ok(())
    }

    fn definition(&mut self, definition: &mut ObjectDefinition) -> SqlResult<()> {
        match definition {
            ObjectDefinition::Extension(..)
            | ObjectDefinition::FeatureFlag
            | ObjectDefinition::Distribution(_) => {}
            ObjectDefinition::Cast(UserCast { types, context: _, conversion, label: _ }) => {
                self.each(types);
                if let Conversion::Function(function) = conversion {
                    self.callable(function);
                }
            }
            ObjectDefinition::EventTrigger(EventTrigger {
                event: _,
                tags: _,
                function,
                enabled: _,
            }) => {
                self.callable(function);
            }
            ObjectDefinition::TextSearch(object) => match object {
                SearchObject::Configuration(mappings) => self.each(mappings.values_mut().flatten()),
                SearchObject::Dictionary(SearchDictionary { template: _, options: _ }) => {}
            },
            ObjectDefinition::Statistics(StatisticsObject {
                table: TableId(table),
                columns: _,
                expressions,
                kinds: _,
                target: _,
            }) => {
                self.id(table);
                self.sql(expressions);
            }
            ObjectDefinition::Publications(all) => {
                all.iter_mut().for_each(|it| self.publication(it))
            }
            ObjectDefinition::Type(ty) => *ty = self.user_type(*ty)?,
            ObjectDefinition::Routines(all) => {
                all.iter_mut().try_for_each(|routine| self.routine(routine))?;
            }
            ObjectDefinition::Collation(collation) => *collation = self.collation(collation)?,
            ObjectDefinition::Roles(_) => {
                return Err(SqlError::internal("a system descriptor cannot be restored"));
            }
        }
        Ok(())
    }

    fn publication(&mut self, publication: &mut Publication) {
        let Publication { oid, name: _, owner, all_tables: _, schemas, actions: _, via_root: _ } =
            publication;
        self.each([oid, owner]);
        self.each(schemas.iter_mut().map(|PublishedSchema { oid, name: _ }| oid));
    }

    fn column(&mut self, column: &mut ColumnDescriptor) -> SqlResult<()> {
        let ColumnDescriptor {
            id: _,
            name: _,
            ty,
            not_null: _,
            default,
            missing,
            hidden: _,
            generated,
            is_computed_on_read: _,
            not_null_name: _,
            identity: _,
            inherited: _,
            tuning: _,
        } = column;
        self.sql(default.iter_mut().chain(generated));
        if let Some(value) = missing {
            *value = self.value(*ty, value)?;
        }
        *ty = self.ty(*ty)?;
        Ok(())
    }

    fn index(&mut self, index: &mut IndexDescriptor) {
        let IndexDescriptor {
            id: _,
            oid,
            name: _,
            unique: _,
            constraint: _,
            primary: _,
            deferral: _,
            key: _,
            other_nulls: _,
            partial: _,
            predicate_buckets: _,
            canonical_keys: _,
            has_terms: _,
            collation_version: _,
            stores_include: _,
            is_side: _,
            include: _,
            nulls_equal: _,
            buckets: _,
            shards: _,
            parent,
            method: _,
            exclusion: _,
            classes: _,
            options: _,
        } = index;
        self.each(parent.iter_mut().chain([oid]));
    }

    fn check(&mut self, check: &mut CheckDescriptor) {
        let CheckDescriptor {
            oid,
            name: _,
            expr,
            columns: _,
            validated: _,
            inherited: _,
            no_inherit: _,
        } = check;
        self.each(oid);
        self.sql([expr]);
    }

    fn foreign_key(&mut self, key: &mut ForeignKeyDescriptor) {
        let ForeignKeyDescriptor {
            oid,
            name: _,
            columns: _,
            target: TableId(target),
            target_columns: _,
            target_index,
            match_full: _,
            on_delete: _,
            set_columns: _,
            on_update: _,
            deferral: _,
            validated: _,
            parent,
        } = key;
        self.each(parent.iter_mut().chain([oid, target, target_index]));
    }

    fn family(&mut self, family: &mut Family) -> SqlResult<()> {
        let Family { parents, is_partition: _, children, partitioning, departures: _ } = family;
        self.each(parents.iter_mut().map(|parent| &mut parent.0));
        let mut types = Vec::new();
        if let Some(Partitioning { strategy: _, key, has_key_order: _ }) = partitioning {
            for KeyPart { of, ty } in key {
                types.push(*ty);
                *ty = self.ty(*ty)?;
                match of {
                    KeySource::Expression(text) => self.sql([text]),
                    KeySource::Column(_) => {}
                }
            }
        }
        for Child { table: TableId(table), bound, is_leaving: _ } in children {
            self.id(table);
            match bound {
                Some(Bound::List(values)) => {
                    for (value, ty) in values.iter_mut().zip(types.iter().cycle()) {
                        *value = self.value(*ty, value)?;
                    }
                }
                Some(Bound::Range(from, to)) => {
                    for (edge, ty) in from.iter_mut().chain(to).zip(types.iter().cycle()) {
                        if let BoundValue::Value(value) = edge {
                            *value = self.value(*ty, value)?;
                        }
                    }
                }
                Some(Bound::Default | Bound::Hash { .. }) | None => {}
            }
        }
        Ok(())
    }

    fn trigger(&mut self, trigger: &mut TriggerDescriptor) {
        let TriggerDescriptor {
            oid,
            name: _,
            function,
            arguments: _,
            creator,
            timing: _,
            events: _,
            columns: _,
            is_row: _,
            condition,
            old_table: _,
            new_table: _,
            constraint: _,
            about,
            enabled: _,
            parent,
        } = trigger;
        self.each(about.iter_mut().chain(parent).chain(creator).chain([oid]));
        self.callable(function);
        self.sql(condition);
    }

    fn callable(&mut self, Callable { group, oid }: &mut Callable) {
        if *group != 0 {
            self.each([group, oid]);
        }
    }

    fn view(&mut self, view: &mut ViewDescriptor) {
        let ViewDescriptor {
            query,
            names,
            populated: _,
            check: _,
            options: _,
            written: _,
            updatable: _,
        } = view;
        self.sql([query]);
        for name in names {
            let ViewName { schema: _, name: _, table, columns: _, used: _, needs_primary_key: _ } =
                name;
            self.id(&mut table.0);
        }
    }

    fn routine(&mut self, routine: &mut RoutineDescriptor) -> SqlResult<()> {
        let RoutineDescriptor {
            oid,
            is_procedure: _,
            parameters,
            result,
            is_set: _,
            volatility: _,
            strict: _,
            options: _,
            settings: _,
            language: _,
            form: _,
            text,
            is_bound,
            writes: _,
            aggregate,
            operator,
        } = routine;
        if let Some(OperatorDescriptor {
            function,
            commutator: _,
            negator: _,
            hashes: _,
            merges: _,
        }) = operator
        {
            self.callable(function);
        }
        self.id(oid);
        self.sql(is_bound.then_some(text));
        let mut types = vec![result];
        for Parameter { name: _, mode: _, ty, default } in parameters {
            types.push(ty);
            self.sql(default);
        }
        if let Some(AggregateDescriptor { state, start: _, step, end, end_takes_all: _ }) =
            aggregate
        {
            types.push(state);
            end.iter_mut().chain([step]).for_each(|function| self.callable(function));
        }
        for ty in types {
            if let ParamType::Exact(ty) = ty {
                *ty = self.ty(*ty)?;
            }
        }
        Ok(())
    }

    pub(crate) fn rights(&mut self, Rights { owner, grants }: &mut Rights) {
        self.id(owner);
        self.grants(grants.as_deref_mut().unwrap_or_default());
    }

    pub(crate) fn grants(&mut self, grants: &mut [Grant]) {
        for Grant { grantee, grantor, privileges: _, options: _ } in grants {
            self.each([grantee, grantor]);
        }
    }

    fn ty(&mut self, ty: SqlType) -> SqlResult<SqlType> {
        match (ty, UserType::of(ty)) {
            (SqlType::Collated(collated), _) => {
                let collated = collated.get();
                let collation = collated.derivation.collation().map(|old| self.collation(&old));
                let collation = collation.transpose()?;
                let derivation = collation.as_ref().map(|new| Derivation::Implicit(new.handle()));
                self.ty(collated.over)?.collated(derivation)
            }
            (SqlType::Array(element), _) if UserType::of(element.scalar()).is_some() => {
                let array = self.ty(element.scalar())?.array();
                array.ok_or_else(|| SqlError::internal("a restored type has no array type"))
            }
            (_, Some(user)) => self.user_type(user).map(UserType::ty),
            (_, None) => Ok(ty),
        }
    }

    fn collation(&mut self, old: &NamedCollation) -> SqlResult<Loaded<NamedCollation>> {
        let mut new = old.def.clone();
        let CollationDef { oid, schema, name: _, locale: _, is_icu: _, is_deterministic: _ } =
            &mut new;
        if schema != "pg_catalog" {
            self.id(oid);
        }
        new.kept()
    }

    fn identity(&mut self, Identity { oid, array_oid, schema, name: _ }: &mut Identity) {
        // Anonymous row types have synthetic OIDs.
        if schema != "pg_catalog" {
            self.each([oid, array_oid]);
        }
    }

    pub(crate) fn user_type(&mut self, ty: UserType) -> SqlResult<UserType> {
        Ok(match ty {
            UserType::Enum(old) => {
                let mut new = old.cloned();
                // Labels keep their OIDs, which decide the hash partition of a row.
                let EnumType { oid, array_oid, schema: _, name: _, labels: _ } = &mut new;
                self.each([oid, array_oid]);
                UserType::Enum(self.enums.get(&old.oid()).copied().map_or_else(|| new.kept(), Ok)?)
            }
            UserType::Composite(old) => {
                let mut new = old.cloned();
                let CompositeType { identity, fields, names: _ } = &mut new;
                self.identity(identity);
                for field in fields.to_mut() {
                    field.ty = self.ty(field.ty)?;
                }
                UserType::Composite(new.kept()?)
            }
            UserType::Domain(old) => {
                let mut new = old.cloned();
                let DomainType {
                    identity,
                    over,
                    not_null: _,
                    not_null_name: _,
                    is_element: _,
                    default,
                    checks,
                } = &mut new;
                self.identity(identity);
                *over = self.ty(*over)?;
                self.sql(default.as_mut().map(|text| text.to_mut()));
                for DomainCheck { oid, name: _, expr, validated: _ } in checks.to_mut() {
                    self.id(oid);
                    self.sql([expr.to_mut()]);
                }
                UserType::Domain(new.kept()?)
            }
            UserType::Range(old) => UserType::Range(self.range_type(old)?),
            UserType::Multirange(old) => UserType::Multirange(self.range_type(old)?),
        })
    }

    fn range_type(&mut self, old: Handle<RangeType>) -> SqlResult<Handle<RangeType>> {
        let mut new = old.cloned();
        let RangeType { identity, subtype, multirange } = &mut new;
        self.identity(identity);
        self.identity(multirange);
        *subtype = self.ty(*subtype)?;
        new.kept()
    }
}

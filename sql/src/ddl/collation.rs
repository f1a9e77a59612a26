//! CREATE, DROP and ALTER COLLATION, and COLLATE in definitions.
//!
//! Like a type, a collation has a descriptor, a name and leases. Columns hold a copy of its
//! immutable definition.

use std::collections::BTreeMap;

use sql_catalog::FoundCollation;
use sql_catalog::descriptor::definition::references;
use sql_catalog::descriptor::{TableDescriptor, TableId, TableKind, collation_name};
use sql_parse::{
    AlterCollation, CreateCollation, DropCollation, Name, no_collation, not_collatable,
};
use sql_planner::bind::Environment;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{CollationDef, DEFAULT_COLLATION, Datum, Derivation, SqlType, TextFormat};

use super::depend::{Part, Thing};
use super::{Done, Run, Table, notice};
use crate::work::Work;

fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, text)
}

/// Parses CREATE COLLATION options into `(locale, is_icu, is_deterministic)`.
fn said(options: &[(String, String)]) -> SqlResult<(String, bool, bool)> {
    let mut known = BTreeMap::new();
    for (name, value) in options {
        let names = ["locale", "lc_collate", "lc_ctype", "provider", "deterministic", "version"];
        if !names.contains(&name.as_str()) {
            let text = format!("collation attribute \"{name}\" not recognized");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        if known.insert(name.as_str(), value.as_str()).is_some() {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options"));
        }
    }
    let is_icu = match known.get("provider").map(|name| name.to_ascii_lowercase()).as_deref() {
        None | Some("libc") => false,
        Some("icu") => true,
        Some(_) => {
            return Err(invalid(format!("unrecognized collation provider: {}", known["provider"])));
        }
    };
    let truth = Datum::parse_text(
        SqlType::Bool,
        known.get("deterministic").unwrap_or(&"true"),
        &TextFormat::UTC,
    );
    let truth = truth.map_err(|_| {
        SqlError::new(SqlState::SYNTAX_ERROR, "deterministic requires a Boolean value")
    })?;
    let is_deterministic = truth == Datum::Bool(true);
    let locale = known.get("locale").or(known.get("lc_collate").filter(|_| !is_icu));
    let wanted = if is_icu { "locale" } else { "lc_collate" };
    let locale =
        locale.ok_or_else(|| invalid(format!("parameter \"{wanted}\" must be specified")))?;
    if !is_icu && !is_deterministic {
        let text = "nondeterministic collations not supported with this provider";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    if !is_icu && !matches!(locale.split('.').next(), Some("C" | "POSIX")) {
        let error =
            SqlError::unsupported(format!("the locale \"{locale}\" of the operating system"));
        return Err(error.hint("Use provider = icu: its orders are the same on every node."));
    }
    Ok(((*locale).to_owned(), is_icu, is_deterministic))
}

impl Run for CreateCollation {
    const NAME: &str = "CREATE COLLATION";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let schema = work.target_schema(&self.name).await?;
        let (locale, is_icu, is_deterministic) = match &self.from {
            None => said(&self.options)?,
            Some(from) => match &work.collation_named(from).await?.0.def {
                def if def.oid == DEFAULT_COLLATION => {
                    return Err(invalid("collation \"default\" cannot be copied"));
                }
                def => (def.locale.clone(), def.is_icu, def.is_deterministic),
            },
        };
        let (name, stored) = (self.name.name.clone(), collation_name(&self.name.name));
        if work.is_named(&schema, &stored).await? {
            let text = format!("collation \"{name}\" already exists");
            return match self.if_not_exists {
                true => Ok((Self::NAME.into(), vec![notice(format!("{text}, skipping"))])),
                false => Err(SqlError::new(SqlState::DUPLICATE_OBJECT, text)),
            };
        }
        let oid = work.allocate(1).await?;
        let def =
            CollationDef { oid, schema: schema.clone(), name, locale, is_icu, is_deterministic };
        let table =
            TableDescriptor::new(TableId(oid), &schema, &stored, TableKind::Collation(def.kept()?));
        work.open.catalog.create(&mut work.open.txn, table)?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run for DropCollation {
    const NAME: &str = "DROP COLLATION";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let (mut doomed, mut notices) = (Vec::new(), Vec::new());
        for name in &self.0.names {
            match work.find_collation(name).await? {
                Some((_, Some(made))) => doomed.push(Thing::Relation(made)),
                Some((found, None)) => {
                    let name = sql_values::identifier::quoted_identifier(&found.def.name);
                    let text = format!(
                        "cannot drop collation {name} because it is required by the database system"
                    );
                    return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text));
                }
                None if self.0.if_exists => notices
                    .push(notice(format!("collation \"{}\" does not exist, skipping", name.name))),
                None => return Err(no_collation(name)),
            }
        }
        notices.extend(work.drop_all(doomed, self.0.cascade).await?);
        Ok((Self::NAME.into(), notices))
    }
}

impl Run for AlterCollation {
    const NAME: &str = "ALTER COLLATION";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        match (work.collation_named(&self.name).await?, &self.owner) {
            ((_, Some(made)), Some(owner)) => work.give_to(made.id, owner).await?,
            (_, Some(_)) => {
                return Err(SqlError::unsupported("changing the owner of a built-in collation"));
            }
            (_, None) => {
                return Ok((Self::NAME.into(), vec![notice("version has not changed".into())]));
            }
        }
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Work<'_> {
    async fn find_collation(&mut self, name: &Name) -> SqlResult<Option<FoundCollation>> {
        name.within(self.database)?;
        let find = |environment: &Environment<'_>| {
            environment.catalog.collation(name.schema.as_deref(), &name.name)
        };
        self.bind_with(&[], find).await
    }

    async fn collation_named(&mut self, name: &Name) -> SqlResult<FoundCollation> {
        self.find_collation(name).await?.ok_or_else(|| no_collation(name))
    }

    /// Applies an optional COLLATE clause to a column type.
    pub(super) async fn collated(
        &mut self,
        ty: SqlType,
        name: Option<&Name>,
    ) -> SqlResult<SqlType> {
        let Some(name) = name else { return Ok(ty) };
        let (collation, _) = self.collation_named(name).await?;
        if !ty.is_collatable() {
            return Err(not_collatable(ty).at_if(name.position));
        }
        // Naming the type's own collation has no effect.
        ty.collated(
            (ty.collation_oid() != collation.def.oid).then_some(Derivation::Implicit(collation)),
        )
    }

    /// Returns the objects that use a collation in a type, expression or query.
    pub(super) async fn users_of_collation(&mut self, def: &CollationDef) -> SqlResult<Vec<Thing>> {
        super::definition::upgrade_users(self, &def.name).await?;
        let names =
            |text: &String| references(text).iter().any(|object| object.descriptor.0 == def.oid);
        let mut found = Vec::new();
        for user in self.open.catalog.known() {
            let part = |part: Part| Thing::Part(Table::clone(user), part);
            let has_column = user.columns.iter().any(|column| column.ty.holds(def.oid));
            if let Some(view) = &user.view {
                found.extend(
                    (has_column || names(&view.query)).then(|| Thing::Relation(user.clone())),
                );
                continue;
            }
            found.extend(
                user.user_type()
                    .filter(|ty| ty.ty().holds(def.oid))
                    .map(|_| Thing::Relation(user.clone())),
            );
            found.extend(
                user.checks
                    .iter()
                    .filter(|check| names(&check.expr))
                    .map(|check| part(Part::Check(check.name.clone()))),
            );
            for column in user.columns.iter().filter(|_| user.is_relation()) {
                let has = column.ty.holds(def.oid) || column.generated.iter().any(names);
                match user
                    .maintained()
                    .find(|index| column.hidden && index.key.iter().any(|(id, _)| *id == column.id))
                {
                    Some(index) if has => found.push(part(Part::Index(index.id))),
                    _ if has => found.push(part(Part::Column(column.id))),
                    _ if column.default.iter().any(names) => {
                        found.push(part(Part::Default(column.id)))
                    }
                    _ => {}
                }
            }
        }
        Ok(found)
    }
}

/// Returns the column type for an expression. Fails with 42P22 if its collation is indeterminate.
pub(super) fn of_column(ty: SqlType, what: impl FnOnce() -> String) -> SqlResult<SqlType> {
    if ty.derivation().is_none_or(|known| known.collation().is_some()) {
        return match ty {
            // A domain column may specify the database's collation.
            SqlType::Collated(known) if matches!(known.derivation, Derivation::Implicit(_)) => {
                Ok(ty)
            }
            _ => ty.of_column(),
        };
    }
    Err(SqlError::new(SqlState::INDETERMINATE_COLLATION, what())
        .hint("Use the COLLATE clause to set the collation explicitly."))
}

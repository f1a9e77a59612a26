//! CREATE, ALTER and DROP POLICY.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::policy::{Policy, PolicyCommand};
use sql_catalog::descriptor::rights::EVERYBODY;
use sql_catalog::descriptor::view::{ViewDescriptor, ViewName};
use sql_exec::sink::Notice;
use sql_parse::{AlterPolicy, CreatePolicy, DropPolicy, Name, PolicySpec, RoleSpec};
use sql_planner::bind::condition_as_view;
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::quoted;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::catalog::Catalog;
use crate::change::{Done, Run, Table};
use crate::errors::{duplicate_object, notice, syntax_error, undefined_object};
use crate::object_address::{ObjectAddress, Part};
use crate::recursion::Cascade;
use crate::{definition, rights};

impl Run for CreatePolicy {
    const NAME: &str = "CREATE POLICY";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let old = lock_table(cx, &self.table).await?;
        let command = PolicyCommand::ALL.into_iter().find(|it| it.keyword() == self.command);
        let mut policy = Policy {
            oid: Catalog::of(cx).allocate(1).await?,
            name: self.name.clone(),
            command: command.ok_or_else(|| SqlError::internal("unknown policy command"))?,
            is_permissive: self.is_permissive,
            roles: vec![EVERYBODY],
            conditions: [None, None],
        };
        let notices = apply(cx, &old, &mut policy, &self.spec).await?;
        check_name_is_free(&old, &self.name)?;
        store(&mut Catalog::of(cx), &old, policy)?;
        Ok((Self::NAME.into(), notices))
    }
}

impl Run for AlterPolicy {
    const NAME: &str = "ALTER POLICY";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let old = lock_table(cx, &self.table).await?;
        let mut policy = find(&old, &self.name)?.clone();
        if let Some(name) = &self.new_name {
            check_name_is_free(&old, name)?;
            policy.name.clone_from(name);
        }
        let notices = apply(cx, &old, &mut policy, &self.spec).await?;
        store(&mut Catalog::of(cx), &old, policy)?;
        Ok((Self::NAME.into(), notices))
    }
}

impl Run<WithRows> for DropPolicy {
    const NAME: &str = "DROP POLICY";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        if self.if_exists {
            let relation = format!("relation \"{}\"", self.table.name);
            let missing = match cx.find_table(&self.table).await? {
                Some(table) if find(&table, &self.name).is_ok() => None,
                Some(_) => Some(format!("policy \"{}\" for {relation}", self.name)),
                None => Some(relation),
            };
            if let Some(missing) = missing {
                let skipped = notice(format!("{missing} does not exist, skipping"));
                return Ok((Self::NAME.into(), vec![skipped]));
            }
        }
        let table = lock_table(cx, &self.table).await?;
        let part = Part::Policy(find(&table, &self.name)?.oid);
        cx.remove_all(&[ObjectAddress::Part(table, part)]).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Takes the schema lock of a table that the current role owns.
async fn lock_table(cx: &mut CatalogEditor<'_>, name: &Name) -> SqlResult<Table> {
    let table = cx.stored_table(name).await?;
    cx.current_role.check_owns(&table)?;
    cx.begin_change(table.id).await
}

/// Returns the policy with this name, or fails with 42704.
pub(crate) fn find<'t>(table: &'t TableDescriptor, name: &str) -> SqlResult<&'t Policy> {
    table.row_security.position(name).map(|at| &table.row_security.policies[at]).ok_or_else(|| {
        undefined_object(format!("policy \"{name}\" for table \"{}\" does not exist", table.name))
    })
}

fn check_name_is_free(table: &TableDescriptor, name: &str) -> SqlResult<()> {
    if table.row_security.position(name).is_none() {
        return Ok(());
    }
    Err(duplicate_object(format!("policy \"{name}\" for table \"{}\" already exists", table.name)))
}

fn store(catalog: &mut Catalog<'_>, old: &Table, policy: Policy) -> SqlResult<()> {
    let mut table = (**old).clone();
    let policies = &mut table.row_security.policies;
    policies.retain(|other| other.oid != policy.oid);
    policies.insert(policies.partition_point(|other| other.name < policy.name), policy);
    catalog.update(old, table)
}

/// Replaces the parts of a policy that `spec` has.
async fn apply(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    policy: &mut Policy,
    spec: &PolicySpec,
) -> SqlResult<Vec<Notice>> {
    let refused = |text| Err(syntax_error(text));
    match policy.command {
        PolicyCommand::Select | PolicyCommand::Delete if spec.check.is_some() => {
            return refused("WITH CHECK cannot be applied to SELECT or DELETE");
        }
        PolicyCommand::Insert if spec.using.is_some() => {
            return refused("only WITH CHECK expression allowed for INSERT");
        }
        _ => {}
    }
    let mut notices = Vec::new();
    if spec.roles.iter().any(|role| matches!(role, RoleSpec::Public)) {
        policy.roles = vec![EVERYBODY];
        let text = "ignoring specified roles other than PUBLIC";
        notices.extend((spec.roles.len() > 1).then(|| SqlError::new(SqlState::WARNING, text)));
    } else if !spec.roles.is_empty() {
        policy.roles.clear();
        for role in &spec.roles {
            policy.roles.push(rights::role_of(cx, role).await?);
        }
    }
    for (condition, text) in policy.conditions.iter_mut().zip([&spec.using, &spec.check]) {
        if let Some(text) = text {
            let bound = Box::pin(bind_condition(cx, table, text)).await;
            *condition = Some(bound.map_err(|error| SqlError { position: None, ..error })?);
        }
    }
    Ok(notices)
}

async fn bind_condition(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    condition: &str,
) -> SqlResult<ViewDescriptor> {
    let text = format!("SELECT FROM ONLY {} WHERE {condition}", quoted(table));
    let query = sql_parse::parse_written_query(&text)?;
    let described = cx.bind_with(&[], |env| sql_planner::describe(&query, env)).await?;
    let is_temporary = |name: &ViewName| {
        cx.open.catalog.known_by_id(name.table).is_some_and(|read| read.is_temporary())
    };
    if !table.is_temporary() && described.names.iter().any(is_temporary) {
        return Err(SqlError::unsupported(
            "a permanent table's policy that reads a temporary table",
        ));
    }
    cx.check_definition(&described.required_privileges, false).await?;
    let text = cx.bind_with(&[], |env| sql_planner::spelled_out(&text, env)).await?;
    let unbound = described.definition(&text);
    definition::view(cx, &condition_as_view(&unbound, None), unbound).await
}

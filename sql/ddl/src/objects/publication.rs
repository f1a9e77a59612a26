//! CREATE, ALTER and DROP PUBLICATION.

mod members;
mod row_filter;

use sql_catalog::descriptor::publication::{Action, Actions, Publication};
use sql_catalog::descriptor::rights::Rights;
use sql_catalog_store::store::{MAX_PUBLICATIONS, PublicationLock};
use sql_parse::{AlterPublication, AlterPublicationAction, CreatePublication, DropPublication};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::errors::{duplicate_object, skipping, syntax_error, undefined_object};
use crate::table::storage_parameters::boolean;
use crate::{publications, rights};

impl Run for CreatePublication {
    const NAME: &str = "CREATE PUBLICATION";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        // Both need CREATE on the database.
        rights::check_may_create_schemas(cx).await?;
        if self.all_tables {
            cx.current_role.check_superuser("create FOR ALL TABLES publication")?;
        }
        if !self.objects.schemas.is_empty() {
            cx.current_role.check_superuser("create FOR TABLES IN SCHEMA publication")?;
        }
        // The name may be that of a publication which the role must not lock.
        check_free(&publications::all(cx).await?, &self.name)?;
        let all = publications::locked(cx, PublicationLock::Name(&self.name)).await?;
        check_free(&all, &self.name)?;
        if all.len() >= MAX_PUBLICATIONS {
            let text = format!("a database can have at most {MAX_PUBLICATIONS} publications");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        let mut publication = Publication {
            oid: Catalog::of(cx).allocate(1).await?,
            name: self.name.clone(),
            owner: cx.current_role.role,
            all_tables: self.all_tables,
            schemas: Vec::new(),
            actions: Actions::ALL,
            via_root: false,
        };
        set_options(&mut publication, &self.options)?;
        members::add(cx, &mut publication, &self.objects).await?;
        publications::store(cx, publication).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run for AlterPublication {
    const NAME: &str = "ALTER PUBLICATION";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let mut publication = lock_own(cx, &self.name).await?;
        match &self.action {
            AlterPublicationAction::Add(objects) => {
                members::add(cx, &mut publication, objects).await?
            }
            AlterPublicationAction::Set(objects) => {
                members::set(cx, &mut publication, objects).await?
            }
            AlterPublicationAction::Drop(objects) => {
                members::remove(cx, &mut publication, objects).await?;
            }
            AlterPublicationAction::Options(options) => {
                set_options(&mut publication, options)?;
                members::check_roots(cx, &publication).await?;
            }
            AlterPublicationAction::Rename(name) => {
                check_free(&publications::all(cx).await?, name)?;
                check_free(&publications::locked(cx, PublicationLock::Name(name)).await?, name)?;
                publication.name.clone_from(name);
            }
            AlterPublicationAction::Owner(spec) => {
                let role = rights::role_of(cx, spec).await?;
                if role != publication.owner {
                    rights::check_may_become(&cx.current_role, role, spec)?;
                    publications::give(cx, &publication, role).await?;
                }
                return Ok((Self::NAME.into(), Vec::new()));
            }
        }
        publications::store(cx, publication).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run for DropPublication {
    const NAME: &str = "DROP PUBLICATION";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let mut dropped = Vec::new();
        let mut notices = Vec::new();
        for name in &self.names {
            match lock_own(cx, name).await {
                Err(error) if self.if_exists && error.state == SqlState::UNDEFINED_OBJECT => {
                    notices.push(skipping(&error));
                }
                found => dropped.push(found?),
            }
        }
        for publication in &dropped {
            publications::remove(cx, publication).await?;
        }
        Ok((Self::NAME.into(), notices))
    }
}

/// Locks and returns a publication that the current role owns.
pub(super) async fn lock_own(cx: &mut CatalogEditor<'_>, name: &str) -> SqlResult<Publication> {
    let find = |cx: &CatalogEditor<'_>, all: Vec<Publication>| {
        let found = all.into_iter().find(|it| it.name == name);
        let found = found
            .ok_or_else(|| undefined_object(format!("publication \"{name}\" does not exist")))?;
        let rights = Rights { owner: found.owner, grants: None };
        cx.current_role.check_owner(&rights, &format!("publication {name}")).map(|()| found)
    };
    // A statement that is about to be denied must not make others wait.
    let seen = publications::all(cx).await?;
    find(cx, seen)?;
    let locked = publications::locked(cx, PublicationLock::Name(name)).await?;
    find(cx, locked)
}

fn check_free(all: &[Publication], name: &str) -> SqlResult<()> {
    match all.iter().any(|it| it.name == name) {
        true => Err(duplicate_object(format!("publication \"{name}\" already exists"))),
        false => Ok(()),
    }
}

fn set_options(publication: &mut Publication, options: &[(String, String)]) -> SqlResult<()> {
    for (at, (name, value)) in options.iter().enumerate() {
        if options[..at].iter().any(|(earlier, _)| earlier == name) {
            return Err(syntax_error("conflicting or redundant options"));
        }
        match name.as_str() {
            "publish" => publication.actions = actions(value)?,
            "publish_via_partition_root" => {
                let invalid = || syntax_error(format!("{name} requires a Boolean value"));
                publication.via_root = boolean(value).ok_or_else(invalid)?;
            }
            _ => {
                return Err(syntax_error(format!(
                    "unrecognized publication parameter: \"{name}\""
                )));
            }
        }
    }
    Ok(())
}

fn actions(list: &str) -> SqlResult<Actions> {
    let mut words = list.split(',').filter(|_| !list.trim().is_empty());
    words.try_fold(Actions::default(), |all, word| {
        let word = word.trim().trim_matches('"').to_ascii_lowercase();
        match Action::ALL.into_iter().find(|action| action.word() == word) {
            Some(action) => Ok(all.with(action)),
            None if word.is_empty() => {
                Err(syntax_error("invalid list syntax in parameter \"publish\""))
            }
            None => Err(syntax_error(format!(
                "unrecognized value for publication option \"publish\": \"{word}\""
            ))),
        }
    })
}

//! Finds the definitions that the loss of a type's field would break.

use sql_catalog::descriptor::{Descriptor, TableId};
use sql_planner::bind::BoundDefinition;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult};

use crate::catalog::Catalog;
use crate::definition;

/// How many definitions of each descriptor failed to bind before a change.
pub(crate) struct Broken(Vec<(TableId, usize)>);

impl Broken {
    pub(crate) async fn among(cx: &mut CatalogEditor<'_>, users: &[Descriptor]) -> SqlResult<Self> {
        let mut counts = Vec::new();
        for user in users.iter().filter(|user| !user.definitions().is_empty()) {
            counts.push((user.id, Self::count(cx, user, None).await?));
        }
        Ok(Broken(counts))
    }

    async fn count(
        cx: &mut CatalogEditor<'_>,
        user: &Descriptor,
        dropped: Option<(u32, usize)>,
    ) -> SqlResult<usize> {
        // A stored constructor may lack later fields, so it can still bind with its values shifted.
        let works =
            |bound: &BoundDefinition| dropped.is_none_or(|it| !bound.constructed.contains(&it));
        let bound = definition::bound_among(cx, std::slice::from_ref(user), &works).await?;
        Ok(user.definitions().len() - bound.len())
    }

    /// Fails with 0A000 if the change has broken another one. `dropped` is the type's OID and the
    /// position of the first field that it has lost.
    pub(crate) async fn check_no_more(
        &self,
        cx: &mut CatalogEditor<'_>,
        dropped: (u32, usize),
    ) -> SqlResult<()> {
        for (id, before) in &self.0 {
            let Some(user) = Catalog::of(cx).descriptor_by_id(*id).await? else { continue };
            if Self::count(cx, &user, Some(dropped)).await? > *before {
                let name = user.name.split('\0').next().unwrap_or_default();
                let what = format!("dropping a field that a definition of \"{name}\" relies on");
                let hint = "Drop that view, function, default or constraint first.";
                return Err(SqlError::unsupported(what).hint(hint));
            }
        }
        Ok(())
    }
}
